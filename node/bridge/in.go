package bridge

import (
	"fmt"
	"slices"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/topic"
)

// This file passes messages from the other broker to the session here. It uses QoS 2 and that broker's packet
// identifiers, so the session knows a repeat, also after a crash. It releases an identifier once that broker will not
// repeat it.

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
	// cutShort says that the last connection has ended amid messages. Old retained ones may then be in the broker's queue.
	cutShort bool

	owed []owedAck // MQTT acknowledges messages in their order
	// open has the identifiers that await their release.
	open map[uint16]proof
}

// owedAck is the acknowledgement of a message from the other broker.
type owedAck struct {
	packet.FromServer // has only QoS, ID and Topic
	due               bool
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
	return inbound{s: s, filters: parseFilters(s.In...), mark: mark, open: map[uint16]proof{}}
}

// limit sets the size of the largest packet that this server takes.
func (in *inbound) limit(size uint32) {
	expiry := packet.Properties(nil).AppendInt(packet.MessageExpiry, 1)
	in.maxPayload = max(int(size)-len(in.mark)-len(expiry), 0)
}

func (in *inbound) find(id uint16) int {
	return slices.IndexFunc(in.owed, func(o owedAck) bool { return o.ID == id })
}

func (in *inbound) onPublish(p *packet.FromServer) {
	stillWaits := p.QoS > 0 && in.find(p.ID) >= 0
	if in.stopped || in.s.local.input == nil || stillWaits {
		return
	}
	wanted := in.wants(p)
	if wanted {
		in.pass(p)
	}
	if p.QoS > 0 {
		head := packet.FromServer{QoS: p.QoS, ID: p.ID, Topic: slices.Clone(p.Topic)}
		in.owed = append(in.owed, owedAck{head, !wanted})
		in.acknowledge()
	}
}

// wants reports whether p may be published here. It drops what would make this server close the connection, because the
// broker would repeat that for ever.
func (in *inbound) wants(p *packet.FromServer) bool {
	var why string
	switch subj := topic.AppendSubject(nil, p.Topic); {
	case p.Retain && in.subscribed: // an old message, which each SUBSCRIBE brings again
		return false
	case p.Retain && (p.Dup || in.cutShort):
		why = "it may be an old retained message: publish it again if it is new"
	case !in.filters.match(subj):
		why = "no filter of `in` matches it: write each filter as the broker names its topics"
	case p.Cut || len(p.Payload) > in.maxPayload:
		why = "it is too large for this server: raise max_payload"
	case len(subj) > in.s.host.Broker.Settings().MaxControlLine:
		why = "its topic is too long for this server: raise max_control_line"
	default:
		return true
	}
	in.s.drop(string(p.Topic), why)
	return false
}

func (in *inbound) pass(p *packet.FromServer) {
	head := packet.PublishHead{Topic: p.Topic, Properties: slices.Clone(in.mark)}
	if seconds, expires := p.Properties.Int(packet.MessageExpiry); expires {
		head.Properties = head.Properties.AppendInt(packet.MessageExpiry, seconds)
	}
	if p.QoS > 0 {
		if _, open := in.open[p.ID]; open && !p.Dup { // the broker uses the identifier again
			in.release(p.ID)
		}
		delete(in.open, p.ID)
		head.QoS, head.ID = 2, p.ID
	}
	in.s.local.publish(head, p.Payload)
	in.s.state.received.Add(1)
}

func (in *inbound) release(id uint16) {
	delete(in.open, id)
	in.s.local.send(packet.AppendAck(nil, packet.V5, packet.Pubrel, id, packet.Success, nil))
}

// advance moves the identifiers on that have come so far. It releases those that it cannot move further.
func (in *inbound) advance(from proof) {
	for id, state := range in.open {
		switch {
		case state != from:
		case state == acknowledged:
			in.open[id] = pinged
		default:
			in.release(id)
		}
	}
}

// needsPing reports whether an acknowledgement awaits its proof.
func (in *inbound) needsPing() bool {
	for _, state := range in.open {
		if state == acknowledged {
			return true
		}
	}
	return false
}

func (in *inbound) onAck(ack *packet.FromServer) {
	i := in.find(ack.ID)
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
		p := &in.owed[0].FromServer
		in.s.remote.acknowledge(p)
		in.open[p.ID] = acknowledged
		in.owed = in.owed[1:]
	}
}
