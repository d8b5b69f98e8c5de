package bridge

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/health"
	"petiole/internal/mqtt/packet"
	"petiole/internal/mqtt/topic"
	"petiole/internal/subject"
)

// This file passes messages and their acknowledgements between the two ends of a splice. Both keep their packet
// identifiers, so a broker forgets a message only when the other has it.

// sourceProperty is the user property, and so the header, that names the broker from which a message has come in.
const sourceProperty = "Mqtt-Bridge"

// maxHeld limits the bytes of QoS 0 messages that wait for the other broker. The window limits the others.
const maxHeld = 4 << 20

type filters []topic.Filter

func parseFilters(texts ...string) (list filters) {
	for _, text := range texts {
		f, _ := topic.ParseFilter(text) // the configuration or the session has checked it
		list = append(list, f)
	}
	return list
}

func (list filters) match(subj []byte) bool {
	return slices.ContainsFunc(list, func(f topic.Filter) bool { return f.Matches(subj) })
}

func (list filters) overlap(text string) bool {
	subjects := parseFilters(text)[0].Subjects()
	return slices.ContainsFunc(list, func(f topic.Filter) bool { return subject.AnyOverlap(f.Subjects(), subjects) })
}

// outbound carries messages to the other broker.
type outbound struct {
	s       *splice
	filters filters
	started bool

	held      []*packet.FromServer // not sent yet
	heldBytes int
	flights   []*packet.FromServer // not acknowledged yet, the oldest first
	oldest    time.Time            // since when the first flight is the oldest
}

func newOutbound(s *splice) outbound { return outbound{s: s, filters: parseFilters(s.Out...)} }

func (o *outbound) start() {
	o.started = true
	o.launch()
}

func (o *outbound) onPublish(p *packet.FromServer) error {
	switch subj := topic.AppendSubject(nil, p.Topic); {
	case !o.filters.match(subj): // its filter was removed
	case o.returns(p):
		o.s.drop(p, "it has come from that broker, and would circle: give each direction its own topics")
	case o.s.in.filters.match(subj):
		o.s.drop(p, "`in` would bring it back: give each direction its own topics")
	case p.QoS == 0 && o.heldBytes > maxHeld:
	default:
		o.held = append(o.held, p)
		o.heldBytes += memoryOf(p)
		o.launch()
		return nil
	}
	if p.QoS > 0 {
		o.s.local.acknowledge(p.ID)
	}
	return nil
}

func memoryOf(p *packet.FromServer) int {
	const overhead = 256
	return overhead + len(p.Topic) + len(p.Properties) + len(p.Payload)
}

// returns reports whether a message has come from the other broker. The configuration shows no such loop that leads
// through another server or an import.
func (o *outbound) returns(p *packet.FromServer) bool {
	for prop := range p.Properties.All() {
		if string(prop.Name) == sourceProperty && string(prop.Value) == o.s.URL.Host {
			return true
		}
	}
	return false
}

// launch sends the held messages. A repeated one waits until nothing is in flight. If the broker closes on
// one message, that one then becomes the oldest, and its predecessors are not repeated for ever.
func (o *outbound) launch() {
	for o.started && len(o.held) > 0 {
		p := o.held[0]
		if p.Dup && len(o.flights) > 0 {
			return
		}
		o.held[0], o.held = nil, o.held[1:]
		o.heldBytes -= memoryOf(p)
		if len(o.flights) == 0 {
			o.oldest = time.Now()
		}
		if p.QoS > 0 {
			o.flights = append(o.flights, p)
		} else {
			o.s.state.sent.Add(1)
		}
		p.Retain = p.Retain && o.s.Retain
		o.s.remote.publish(p, nil)
	}
}

func (o *outbound) onAck(ack *packet.FromServer) error {
	i := slices.IndexFunc(o.flights, func(p *packet.FromServer) bool { return p.ID == ack.ID })
	if i < 0 {
		return nil
	}
	if i == 0 {
		o.oldest = time.Now()
		o.s.state.move()
	}
	o.flights = slices.Delete(o.flights, i, i+1)
	o.s.state.sent.Add(1)
	o.s.local.acknowledge(ack.ID)
	o.launch()
	return nil
}

func (o *outbound) overdue() bool { return len(o.flights) > 0 && time.Since(o.oldest) >= ackTimeout }

// blame adds the oldest flight to the error that has ended the splice. MQTT 3.1.1 refuses a message only by closing.
func (o *outbound) blame(err error) error {
	if len(o.flights) == 0 {
		return err
	}
	return fmt.Errorf("%w, before it acknowledged %s; if that recurs, permit the message there, or leave it out with `out`, `max_packet_size` or `retain`",
		err, describe(o.flights[0]))
}

func describe(p *packet.FromServer) string {
	kind := "message"
	if p.Retain {
		kind = "retained message"
	}
	return fmt.Sprintf("a %s of %d bytes on %.200q", kind, len(p.Payload), p.Topic)
}

// inbound carries messages from the other broker.
type inbound struct {
	s          *splice
	filters    filters
	mark       packet.Properties
	maxPayload int
	stopped    bool
	owed       []owedAck // MQTT acknowledges messages in their order
}

type owedAck struct {
	*packet.FromServer // without its payload
	due                bool
}

func newInbound(s *splice) inbound {
	mark := packet.Properties(nil).AppendUser([]byte(sourceProperty), []byte(s.URL.Host))
	return inbound{s: s, filters: parseFilters(s.In...), mark: mark}
}

func (in *inbound) find(id uint16) int {
	return slices.IndexFunc(in.owed, func(o owedAck) bool { return o.ID == id })
}

func (in *inbound) onPublish(p *packet.FromServer) error {
	switch {
	case in.stopped, in.s.local.input == nil:
		return nil
	case p.QoS == 2:
		return errors.New("the broker sends at QoS 2, so another client has used the session; choose another `client_id`")
	case p.QoS == 1 && in.find(p.ID) >= 0: // the broker repeats what still waits here
		return nil
	}
	passed := in.pass(p)
	if p.QoS == 1 {
		head := &packet.FromServer{Packet: packet.Packet{ID: p.ID, Topic: slices.Clone(p.Topic)}}
		in.owed = append(in.owed, owedAck{head, !passed})
		in.acknowledge()
	}
	return nil
}

// pass publishes p here, or reports false. It drops what would make this server close the connection, because the broker
// would repeat that for ever.
func (in *inbound) pass(p *packet.FromServer) bool {
	subj := topic.AppendSubject(nil, p.Topic)
	switch {
	case p.Retain: // an old message, which each SUBSCRIBE brings again
	case !in.filters.match(subj): // its filter was removed
	case len(p.Payload) > in.maxPayload:
		in.s.drop(p, "it is too large for this server: raise max_payload")
	case len(subj) > in.s.host.Broker.Settings().MaxControlLine:
		in.s.drop(p, "its topic is too long for this server: raise max_control_line")
	default:
		p.Dup = false
		in.s.local.publish(p, in.mark)
		in.s.state.received.Add(1)
		return true
	}
	return false
}

func (in *inbound) onAck(ack *packet.FromServer) error {
	i := in.find(ack.ID)
	if i < 0 {
		return nil
	}
	switch p := in.owed[i].FromServer; {
	case ack.Reason == packet.NoMatchingSubscribers:
		in.s.drop(p, "no stream stores it, and nothing subscribes to it: send it as an order, or narrow `in`")
	case ack.Reason == packet.NotAuthorized:
		in.s.drop(p, "the user `as` may not publish it: permit that, or narrow `in`")
	case ack.Reason == packet.ImplementationError:
		in.s.drop(p, "a stream can never store it: check the stream's limits")
	case ack.Reason.Failed():
		return fmt.Errorf("this server cannot store the message on %.200q now; its log has the cause", p.Topic)
	}
	in.owed[i].due = true
	in.acknowledge()
	return nil
}

func (in *inbound) acknowledge() {
	for len(in.owed) > 0 && in.owed[0].due {
		in.s.remote.acknowledge(in.owed[0].ID)
		in.owed = in.owed[1:]
	}
}

// drop reports the loss of a message.
func (b *bridge) drop(p *packet.FromServer, why string) {
	b.report(health.BridgeDropped.New("bridge %s to %s has dropped a message on %.200q, because %s", b.Name, b.URL, p.Topic, why), 1)
}
