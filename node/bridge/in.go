package bridge

import (
	"fmt"
	"math"
	"slices"
	"time"

	"petiole/internal/jetstream/stream"
	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/topic"
)

// This file passes messages from the other broker to the session here. It uses QoS 2, so the session knows a repeat, also
// after a crash. It releases an identifier once that broker will not repeat the message. A broker may repeat it under
// another identifier, so a repeat gets the one under which the session knows its content.

// sourceProperty is the user property, and so the header, that names the broker from which a message has come in.
const sourceProperty = "Mqtt-Bridge"

// inbound carries messages from the other broker.
type inbound struct {
	s          *splice
	filters    filters
	mark       packet.Properties
	maxPayload int
	stopped    bool // the broker repeats further messages on the next connection
	subscribed bool // the broker may send what it had retained
	drained    bool // its queue was empty before that
	// cutShort says that the last connection has ended amid messages. Old retained ones may then be in the broker's queue.
	cutShort bool

	owed []owedAck // MQTT acknowledges messages in their order
	// open has the identifiers that await their release.
	open map[uint16]*opened
}

// opened is a message that the session here knows.
type opened struct {
	remote uint16 // its identifier at the other broker
	hash   uint64 // see [mqtt.HashPublish]
	proof  proof
}

// owedAck is the acknowledgement of a message from the other broker.
type owedAck struct {
	packet.FromServer // has only QoS, ID and Topic
	due               bool
	local             uint16 // its identifier at the session here; 0 if it was not passed on
	hash              uint64
	hasID             bool
}

// proof says how far the bridge is from knowing that the other broker has read an acknowledgement.
type proof int

const (
	inherited proof = iota // an earlier connection has opened the identifier, so the broker may repeat its message now
	acknowledged
	pinged // the next PINGRESP is the proof
)

func newInbound(s *splice) inbound {
	mark := packet.Properties(nil).AppendUser([]byte(sourceProperty), []byte(s.URL.Host))
	return inbound{s: s, filters: parseFilters(s.In...), mark: mark, open: map[uint16]*opened{}}
}

// limit sets the size of the largest packet that this server takes.
func (in *inbound) limit(size uint32) {
	expiry := packet.Properties(nil).AppendInt(packet.MessageExpiry, 1)
	in.maxPayload = max(int(size)-len(in.mark)-len(expiry), 0)
}

func (in *inbound) owes(match func(owedAck) bool) bool { return slices.ContainsFunc(in.owed, match) }

func (in *inbound) findLocal(id uint16) int {
	return slices.IndexFunc(in.owed, func(o owedAck) bool { return o.local == id })
}

func (in *inbound) onPublish(p *packet.FromServer) {
	stillWaits := p.QoS > 0 && in.owes(func(o owedAck) bool { return o.ID == p.ID })
	if in.stopped || in.s.local.input == nil || stillWaits {
		return
	}
	id := mqtt.MessageID(p.Properties)
	o := owedAck{QoS: p.QoS, ID: p.ID, Topic: slices.Clone(p.Topic), hash: mqtt.HashPublish(p.Topic, p.Payload, id), hasID: id != nil}
	hasRun := o.hasID && (in.s.commands.has(time.Now(), o.hash) || in.owes(func(other owedAck) bool { return other.hash == o.hash }))
	o.due = hasRun || !in.wants(p)
	if !o.due {
		o.local = in.pass(p, &o, id)
	}
	if p.QoS > 0 {
		in.owed = append(in.owed, o)
		in.acknowledge()
	}
}

// wants reports whether p may be published here. It drops what would make this server close the connection, because the
// broker would repeat that for ever.
func (in *inbound) wants(p *packet.FromServer) bool {
	var why string
	mayBeOld := p.Retain && in.s.remote.version != packet.V5 // with MQTT 5, the subscription asks for none
	switch subj := topic.AppendSubject(nil, p.Topic); {
	case p.Retain && in.subscribed && in.drained: // an old message, which each SUBSCRIBE brings again
		return false
	case mayBeOld && (p.Dup || in.cutShort || in.subscribed):
		why = "it may be an old retained message: publish it again if it is new"
	case !in.filters.match(subj):
		why = "no filter of `in` matches it: write each filter as the broker names its topics"
	case p.Cut || len(p.Payload)+idSize(p) > in.maxPayload:
		why = "it is too large for this server: raise max_payload"
	case len(subj) > in.s.host.Broker.Settings().MaxControlLine:
		why = "its topic is too long for this server: raise max_control_line"
	default:
		return true
	}
	in.s.drop(string(p.Topic), why)
	return false
}

// idSize returns the bytes of the property with a message's ID.
func idSize(p *packet.FromServer) int {
	const overhead = 5 + len(stream.HeaderMsgID)
	if id := mqtt.MessageID(p.Properties); id != nil {
		return overhead + len(id)
	}
	return 0
}

// pass publishes a message here, and returns its identifier. id may be nil.
func (in *inbound) pass(p *packet.FromServer, o *owedAck, id []byte) uint16 {
	head := packet.PublishHead{Topic: p.Topic, Properties: slices.Clone(in.mark)}
	if seconds, expires := p.Properties.Int(packet.MessageExpiry); expires {
		head.Properties = head.Properties.AppendInt(packet.MessageExpiry, seconds)
	}
	if id != nil {
		head.Properties = head.Properties.AppendUser([]byte(stream.HeaderMsgID), id)
	}
	if p.QoS > 0 {
		head.QoS, head.ID = 2, in.identify(o, p.Dup)
	}
	in.s.local.publish(head, p.Payload)
	in.s.state.received.Add(1)
	return head.ID
}

// identify returns the identifier under which the session here gets a message. Each message whose acknowledgement is
// in doubt excuses one repeat.
func (in *inbound) identify(o *owedAck, dup bool) uint16 {
	var original, reused uint16
	for id, e := range in.open {
		inDoubt := e.proof == inherited || e.remote == o.ID
		if inDoubt && e.hash == o.hash && (dup || o.hasID) && (original == 0 || e.remote == o.ID) {
			original = id
		} else if e.remote == o.ID && !dup { // so the broker has read that acknowledgement
			reused = id
		}
	}
	if original != 0 {
		delete(in.open, original)
		return original
	}
	if reused != 0 {
		in.release(reused)
	}
	id := o.ID
	for tried := 0; in.open[id] != nil || in.findLocal(id) >= 0; tried++ {
		if tried > math.MaxUint16 && in.open[id] != nil { // the broker answers no ping
			in.release(id)
			break
		}
		id = id%math.MaxUint16 + 1
	}
	return id
}

func (in *inbound) release(id uint16) {
	delete(in.open, id)
	in.s.local.send(packet.AppendAck(nil, packet.V5, packet.Pubrel, id, packet.Success, nil))
}

// advance moves the identifiers on that have come so far. It releases those that it cannot move further.
func (in *inbound) advance(from proof) {
	for id, e := range in.open {
		switch {
		case e.proof != from:
		case e.proof == acknowledged:
			e.proof = pinged
		default:
			in.release(id)
		}
	}
}

// needsPing reports whether an acknowledgement awaits its proof.
func (in *inbound) needsPing() bool {
	for _, e := range in.open {
		if e.proof == acknowledged {
			return true
		}
	}
	return false
}

func (in *inbound) onAck(ack *packet.FromServer) {
	i := in.findLocal(ack.ID)
	if i < 0 {
		return
	}
	switch name := string(in.owed[i].Topic); {
	case ack.Reason == packet.NoMatchingSubscribers:
		in.s.drop(name, "no stream stores it, and nothing subscribes to it: send it as an order, or narrow `in`")
	case ack.Reason == packet.NotAuthorized:
		in.s.drop(name, "the user `as` may not publish it: permit that, or narrow `in`")
	case ack.Reason == packet.ImplementationError:
		in.s.drop(name, "a stream can never store it: check the stream's limits")
	case ack.Reason.Failed():
		in.stall(i)
		return
	}
	if in.owed[i].hasID && !ack.Reason.Failed() {
		in.s.commands.add(time.Now(), in.owed[i].hash)
	}
	in.owed[i].due = true
	in.acknowledge()
}

// stall leaves a message, and all later ones, with the other broker until the next connection. `out` goes on meanwhile.
func (in *inbound) stall(i int) {
	if !in.stopped {
		in.s.lack(fmt.Sprintf("this server cannot store the message on %.200q now; its log has the cause", in.owed[i].Topic))
	}
	in.stopped, in.owed = true, in.owed[:i]
}

func (in *inbound) acknowledge() {
	for len(in.owed) > 0 && in.owed[0].due {
		o := &in.owed[0]
		in.s.remote.acknowledge(&o.FromServer)
		if o.local != 0 {
			in.open[o.local] = &opened{remote: o.ID, hash: o.hash, proof: acknowledged}
		}
		in.owed = in.owed[1:]
	}
}
