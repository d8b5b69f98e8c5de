package bridge

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/stream"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/mqttspec"
	"petiole/internal/nats/topic"
)

// This file passes messages to the other broker. They keep their packet identifiers, so the session here forgets a
// message only when that broker has it.

const (
	// silentWindow is the window for a broker that announces none. mosquitto has that many in flight by default.
	silentWindow = 20
	// maxHeld limits the bytes of QoS 0 messages that wait for the other broker. The window limits the others.
	maxHeld = 4 << 20
	// maxAside is how many refused messages may stay unacknowledged in the session while later ones pass them.
	maxAside = 100
	// maxPassed is how often the broker may plead its quota for a message, and then take a later one.
	maxPassed = 3
)

// crossing has the user properties that leave with a message. They tell a repeat from a new one.
var crossing = []string{stream.HeaderMsgID, command.HeaderEdge, command.HeaderStream, command.HeaderSequence, command.HeaderTime}

// flight is a message on its way to the other broker.
type flight struct {
	*packet.FromServer
	message
	number int // its place in the session's order
	came   time.Time

	outlet  *outlet // nil if its filter has left `out`
	data    []byte  // the payload with which it leaves
	emptied bool    // `fields` has found no JSON
	unheard bool    // it has had no subscriber, and no later message has had one
	misses  int     // see maxMisses

	// These fields describe its latest sending.
	sent      time.Time
	retained  bool
	isolated  bool
	pinged    bool      // a PINGREQ has followed it
	read      time.Time // when the answer to that has proved that the broker has read it
	overQuota bool      // the broker has said so, and has taken no later message since
	passed    int       // see maxPassed
}

func (f *flight) String() string {
	kind := "message"
	if f.Retain {
		kind = "retained message"
	}
	return fmt.Sprintf("a %s of %d bytes on %.200q", kind, f.size, f.topic)
}

func (f *flight) memory() int {
	const overhead = 256
	return overhead + len(f.Topic) + len(f.Properties) + len(f.Payload)
}

func bySessionOrder(a, b *flight) int { return cmp.Compare(a.number, b.number) }

// outbound carries messages to the other broker.
type outbound struct {
	s       *splice
	started bool

	// The limits of both the file and the other broker.
	window, maxSize int
	retain          bool

	count     int
	furthest  int       // the highest number that has had its turn
	held      []*flight // not sent yet, in order
	heldBytes int
	flights   []*flight // not acknowledged yet, the first sent first
	aside     []*flight // refused; the next connection gets them again
	// balks counts how often in a row the broker has pleaded its quota for all in flight. From the second time on a later
	// message goes first, in case the quota is only that of the first.
	balks int
	due   *time.Timer // fires when the pace allows the next message
	asked time.Time   // when noteProgress has last looked at the session
}

func newOutbound(s *splice) outbound {
	return outbound{
		s:       s,
		window:  cmp.Or(s.Window, silentWindow),
		maxSize: mqttspec.MaxSize,
		retain:  s.Retain,
		due:     time.NewTimer(0),
	}
}

// obey takes in the limits that a CONNACK announces.
func (o *outbound) obey(announced packet.Properties) {
	if n, ok := announced.Int(packet.ReceiveMaximum); ok && n > 0 {
		o.window = min(cmp.Or(o.s.Window, int(n)), int(n))
	}
	if n, ok := announced.Int(packet.MaximumPacketSize); ok && n < mqttspec.MaxSize {
		o.maxSize = int(n)
	}
	if n, ok := announced.Int(packet.RetainAvailable); ok && n == 0 {
		o.retain = false
	}
}

func (o *outbound) start() {
	o.started = true
	o.launch()
}

func (o *outbound) onPublish(p *packet.FromServer) {
	if p.QoS == 0 && o.heldBytes > maxHeld {
		return
	}
	if !p.Dup {
		o.s.refusals.forget(p.ID)
	}
	o.count++
	f := &flight{FromServer: p, id: p.ID, number: o.count, came: time.Now()}
	o.s.shape(f)
	o.hold(f)
	o.launch()
}

func (o *outbound) hold(flights ...*flight) {
	for _, f := range flights {
		i, _ := slices.BinarySearchFunc(o.held, f, bySessionOrder)
		o.held = slices.Insert(o.held, i, f)
		o.heldBytes += f.memory()
	}
}

// launch sends the held messages, as far as the window and the pace allow.
func (o *outbound) launch() {
	for o.started && len(o.held) > 0 && len(o.flights) < o.window {
		i := max(o.balks-1, 0) % len(o.held)
		f, now := o.held[i], time.Now()
		if len(o.flights) > 0 && (o.flights[0].isolated || o.s.refusals.isolates(f.message)) {
			return
		}
		if wait := o.s.pace.next.Sub(now); wait > 0 {
			o.due.Reset(wait)
			return
		}
		o.held = slices.Delete(o.held, i, i+1)
		o.heldBytes -= f.memory()
		o.send(f, now)
	}
}

// send sends a message whose turn has come, or else disposes of it.
func (o *outbound) send(f *flight, now time.Time) {
	retain, err := o.retains(f)
	if err != nil { // the retained messages may be between two leaders
		o.hold(f)
		o.s.pace.next = time.Now().Add(rest)
		return
	}
	o.furthest = max(o.furthest, f.number)
	props, expired := o.properties(f, now)
	head := packet.PublishHead{QoS: f.QoS, Dup: f.Dup, Retain: retain, ID: f.ID, Topic: []byte(f.topic), Properties: props}
	switch why := o.unwanted(f); {
	case expired:
		o.s.local.acknowledge(f.FromServer)
	case why != "":
		o.s.drop(f.topic, why)
		o.s.local.acknowledge(f.FromServer)
	case o.s.refusals.has(f.message), head.Size(o.s.remote.version, f.size) > o.maxSize:
		o.setAside(f)
	case f.QoS > 0 && !retain && o.s.audienceOf(f.outlet).holdsBack(f):
		o.s.audienceOf(f.outlet).park(now, f)
	default:
		if f.QoS == 0 {
			o.countSent(f)
		} else {
			f.sent, f.isolated, f.pinged, f.read = now, o.s.refusals.isolates(f.message), false, time.Time{}
			f.retained = retain
			o.flights = append(o.flights, f)
		}
		o.s.pace.send(now, f.size)
		o.s.remote.publish(head, f.data)
	}
}

// retains reports whether a message leaves with the flag RETAIN. A newer value may have passed one that is repeated or
// late, even at another node. So that keeps the flag only while this server retains the same payload.
func (o *outbound) retains(f *flight) (bool, error) {
	wanted := f.Retain && o.retain
	if inOrder := !f.Dup && f.number > o.furthest; !wanted || inOrder {
		return wanted, nil
	}
	q := mqttsession.RetainedQuery{Subjects: []string{string(topic.AppendSubject(nil, f.Topic))}, Max: 1}
	page, err := o.s.host.ReadRetained(o.s.Account, q)
	var present []byte // an empty payload has cleared the topic
	if len(page.Messages) > 0 {
		present = page.Messages[0].Data
	}
	return bytes.Equal(present, f.Payload), err
}

// properties returns those with which a message leaves at a time.
func (o *outbound) properties(f *flight, now time.Time) (props packet.Properties, expired bool) {
	for p := range f.Properties.All() {
		switch {
		case p.ID == packet.UserProperty && slices.Contains(crossing, string(p.Name)):
			props = props.AppendUser(p.Name, p.Value)
		case p.ID == packet.MessageExpiry:
			age := uint32(now.Sub(f.came) / time.Second)
			if age >= max(p.Int, 1) {
				return nil, true
			}
			props = props.AppendInt(p.ID, p.Int-age)
		}
	}
	return props, false
}

// unwanted returns why a message must not leave, or "". Only its turn decides that, so an edit of `out` that is undone
// before then loses nothing.
func (o *outbound) unwanted(f *flight) string {
	switch {
	case f.outlet == nil:
		return "its filter has left `out`"
	case f.topic == "" || len(f.topic) > mqttspec.MaxString:
		return "`to` gives it no valid topic"
	case o.returns(f):
		return "it has come from that broker, and would circle: give each direction its own topics"
	case len(o.s.In) > 0 && o.s.in.filters.match(topic.AppendSubject(nil, f.topic)):
		return "`in` would bring it back: give each direction its own topics"
	}
	return ""
}

// returns reports whether a message has come from the other broker. The configuration shows no such loop that leads
// through another server or an import.
func (o *outbound) returns(f *flight) bool {
	for prop := range f.Properties.All() {
		if string(prop.Name) == sourceProperty && string(prop.Value) == o.s.URL.Host {
			return true
		}
	}
	return false
}

// setAside leaves a refused message in the session. A wrong policy or a spent quota looks like a bad message, so only
// the operator gives one up.
func (o *outbound) setAside(f *flight) {
	if f.QoS == 0 {
		o.s.drop(f.topic, "the broker refuses it, and it has QoS 0")
		return
	}
	f.Payload, f.data = nil, nil
	o.aside = append(o.aside, f)
	o.reportAside()
}

func (o *outbound) reportAside() {
	var example string
	if len(o.aside) > 0 {
		example = o.aside[0].String()
	}
	o.s.state.setAside(len(o.aside), example)
}

func (o *outbound) onAck(ack *packet.FromServer) {
	i := slices.IndexFunc(o.flights, func(f *flight) bool { return f.ID == ack.ID })
	if i < 0 {
		return
	}
	f := o.flights[i]
	o.flights = slices.Delete(o.flights, i, i+1)
	switch {
	case ack.Reason == packet.QuotaExceeded && f.passed < maxPassed && !o.s.refusals.former[f.ID]:
		o.s.pace.refuse(time.Now(), f.sent)
		f.overQuota = true
		o.hold(f)
		if len(o.flights) == 0 {
			o.balks++
		}
	case ack.Reason == packet.QuotaExceeded: // only this message has a quota
		o.s.pace = pace{}
		o.s.refusals.convict(f.message)
		o.setAside(f)
	case ack.Reason.Failed():
		o.s.refusals.refuse(f.message)
		o.setAside(f)
	case f.retained || o.s.remote.version != packet.V5: // the answer says nothing about subscribers
		o.complete(f)
	case ack.Reason == packet.NoMatchingSubscribers:
		o.onUnheard(f)
	default:
		o.hold(o.s.audienceOf(f.outlet).hear(f.topic)...)
		o.complete(f)
	}
	o.launch()
}

func (o *outbound) countSent(f *flight) {
	o.s.state.sent.Add(1)
	if f.emptied {
		const text = "bridge %s has sent null to %s in place of a payload on %.200q, because `fields` needs a JSON object or list: correct the sender"
		o.s.report(health.BridgeDropped.New(text, o.s.Name, o.s.URL, f.Topic), 1)
	}
}

// complete records that the broker has taken a message.
func (o *outbound) complete(f *flight) {
	o.s.local.acknowledge(f.FromServer)
	o.s.pace.acknowledge(time.Now(), f.size)
	o.s.refusals.accept(f.message)
	o.countSent(f)
	o.balks = 0
	o.noteProgress(time.Now())
	for _, list := range [][]*flight{o.flights, o.held} {
		for _, other := range list {
			if other.number > f.number {
				break
			}
			if other.overQuota {
				other.overQuota = false
				other.passed++
			}
		}
	}
}

// noteProgress tells the state how far the bridge has caught up. The session may send nothing ahead of the window, so
// only it knows whether more messages wait. It is asked rarely, because the queue walks through all sessions for that.
func (o *outbound) noteProgress(now time.Time) {
	if len(o.held) > 0 || now.Sub(o.asked) < watchEvery {
		return
	}
	o.asked = now
	if o.s.session().Queued > 0 {
		return
	}
	until := now
	if len(o.flights) > 0 {
		until = o.flights[0].came
	}
	o.s.state.catchUp(until)
}

var errDiscarded = errors.New("the broker has answered a later ping")

// onPing marks the messages that the answer to a PINGREQ will cover.
func (o *outbound) onPing() {
	for _, f := range o.flights {
		f.pinged = true
	}
}

func (o *outbound) onPong(now time.Time) {
	for _, f := range o.flights {
		if f.pinged && f.read.IsZero() {
			f.read = now
		}
	}
}

// blameless has the codes of a DISCONNECT that say nothing about the messages.
var blameless = []packet.Reason{packet.ServerShuttingDown, packet.KeepAliveTimeout, packet.SessionTakenOver, packet.MaximumConnectTime}

// blame draws the consequences if the splice has ended with messages in flight. It returns the error for the status.
func (o *outbound) blame(err error) error {
	if len(o.flights) == 0 {
		return err
	}
	f := o.flights[0]
	closed, byBroker := errors.AsType[*closeError](err)
	byBroker = byBroker && closed.end == &o.s.remote && !slices.Contains(blameless, closed.code)
	switch {
	case !byBroker && !errors.Is(err, errDiscarded):
		return err
	case f.isolated:
		o.s.refusals.strike(f.message)
		if o.s.refusals.has(f.message) { // so the rate was not at fault
			o.s.pace = pace{}
		}
		o.s.pace.next = time.Now().Add(rest)
	default:
		o.s.pace.refuse(time.Now(), f.sent)
		o.s.refusals.suspect(len(o.flights))
	}
	o.s.learnt = f.isolated
	return fmt.Errorf("%w, before it acknowledged %s", err, f)
}
