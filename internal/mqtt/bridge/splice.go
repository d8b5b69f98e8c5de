package bridge

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/health"
	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
)

const (
	keepAlive = time.Minute // AWS IoT Core allows 30 to 1,200 seconds, and Azure Event Grid 1,160
	pingEvery = keepAlive / 2
	// answerTimeout limits a dial with its login, and each subscription.
	answerTimeout = 20 * time.Second
	// ackTimeout is how long the oldest message waits for its PUBACK. Only a new connection may repeat it.
	ackTimeout = 2 * time.Minute
	// finishTimeout is how long an orderly end waits for acknowledgements, which spare repeats.
	finishTimeout = time.Second
	// filtersPerPacket is the limit of AWS IoT Core.
	filtersPerPacket = 8
)

// The options of subscriptions. All but the first need MQTT 5.
const (
	atQoS1            packet.Options = 0x01
	retainAsPublished packet.Options = 0x08
	retainedIfNew     packet.Options = 0x10
	noRetained        packet.Options = 0x20
)

var (
	errTimeout = errors.New("timeout")
	errRenew   = errors.New("the bridge reconnects, to repeat a refused subscription")
)

// splice is one pair of connections. If one breaks, both end, and each broker repeats what the other has not
// acknowledged. One goroutine runs a splice.
type splice struct {
	*bridge
	open    context.Context // both connections end with it
	readers sync.WaitGroup

	local, remote end
	out           outbound
	in            inbound
	refused       []string // the subscriptions that a broker has not granted at QoS 1
}

// connect runs one splice until it fails or ctx ends.
func (b *bridge) connect(ctx context.Context) error {
	return b.withSplice(ctx, func(s *splice) error {
		err := s.run(ctx)
		if ctx.Err() != nil || errors.Is(err, errRenew) {
			s.finish()
		}
		return err
	})
}

// endRemoteSession makes the other broker discard the bridge's session.
func (b *bridge) endRemoteSession(ctx context.Context) error {
	return b.withSplice(ctx, func(s *splice) error {
		_, err := s.openRemote(ctx, true)
		if err == nil {
			s.remote.send(packet.AppendEmpty(nil, packet.Disconnect))
		}
		return err
	})
}

func (b *bridge) withSplice(ctx context.Context, use func(*splice) error) error {
	open, cut := context.WithCancel(context.WithoutCancel(ctx))
	s := &splice{
		bridge: b, open: open,
		local:  end{name: "this server", version: packet.V5},
		remote: end{name: "the broker", version: packet.V311, silence: keepAlive},
	}
	s.out, s.in = newOutbound(s), newInbound(s)
	defer s.readers.Wait()
	defer cut()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(finishTimeout, cut) })() // a write may block
	return use(s)
}

func (s *splice) run(ctx context.Context) error {
	// The session here comes first, so that it queues messages although the other broker is down.
	if err := s.openLocal(ctx); err != nil {
		return err
	}
	if err := s.subscribeOut(ctx); err != nil {
		return err
	}
	s.settle()
	resumed, err := s.openRemote(ctx, false)
	if err != nil {
		return err
	}
	if err := s.subscribeIn(ctx, resumed); err != nil {
		return err
	}
	s.state.connect(time.Now(), strings.Join(s.refused, "; "))
	s.log.Info("MQTT bridge connected", "client_id", s.ClientID, "session_resumed", resumed)
	s.out.start()
	return s.out.blame(s.carry(ctx))
}

// carry passes messages on, and looks after the connection at each ping.
func (s *splice) carry(ctx context.Context) error {
	for began := time.Now(); ; {
		if err := s.pump(ctx, pingEvery, func() bool { return false }); !errors.Is(err, errTimeout) {
			return err
		}
		s.remote.send(packet.AppendEmpty(nil, packet.Pingreq))
		s.state.observe(time.Now(), s.waiting())
		switch {
		case s.out.overdue():
			return fmt.Errorf("the broker has not answered for %v", ackTimeout)
		case len(s.refused) > 0 && time.Since(began) >= alarmAfter:
			return errRenew
		}
		if err := s.pruneOut(ctx); err != nil {
			return err
		}
	}
}

// finish takes no more messages, and waits briefly until those on their way are acknowledged.
func (s *splice) finish() {
	if !s.out.started {
		return
	}
	s.out.started, s.in.stopped = false, true
	settled := func() bool { return len(s.out.flights)+len(s.in.owed) == 0 }
	_ = s.pump(s.open, finishTimeout/2, settled) // the next connection repeats the rest
	s.local.send(packet.AppendEmpty(nil, packet.Disconnect))
	s.remote.send(packet.AppendEmpty(nil, packet.Disconnect))
}

// pump handles packets until done reports true. After the timeout it returns errTimeout.
func (s *splice) pump(ctx context.Context, timeout time.Duration, done func() bool) (err error) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for err == nil && !done() {
		select {
		case p := <-s.local.input:
			err = handle(&s.local, p, s.out.onPublish, s.in.onAck)
		case p := <-s.remote.input:
			err = handle(&s.remote, p, s.in.onPublish, s.out.onAck)
		case <-timer.C:
			err = errTimeout
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return err
}

// handle takes a packet from e. p is nil if the connection has ended.
func handle(e *end, p *packet.FromServer, onPublish, onAck func(*packet.FromServer) error) error {
	switch {
	case p == nil:
		return e.failure()
	case p.Type == packet.Publish:
		return onPublish(p)
	case p.Type == packet.Puback:
		return onAck(p)
	case p.Type == packet.Disconnect:
		return fmt.Errorf("%s has closed the connection with code %v", e.name, p.Reason)
	case p.Type != packet.Pingresp:
		e.answer = p
	}
	return nil
}

// await returns the next answer of e, which must have the type t.
func (s *splice) await(ctx context.Context, e *end, t packet.Type) (*packet.FromServer, error) {
	e.answer = nil
	err := s.pump(ctx, answerTimeout, func() bool { return e.answer != nil })
	switch {
	case errors.Is(err, errTimeout):
		return nil, fmt.Errorf("%s has sent no %v within %v", e.name, t, answerTimeout)
	case err == nil && e.answer.Type != t:
		return nil, fmt.Errorf("%s has sent %v in place of %v", e.name, e.answer.Type, t)
	}
	return e.answer, err
}

func (s *splice) openLocal(ctx context.Context) error {
	props := packet.Properties(nil).
		AppendInt(packet.SessionExpiry, math.MaxUint32).
		AppendInt(packet.ReceiveMaximum, uint32(s.Window))
	if s.MaxPacketSize > 0 {
		props = props.AppendInt(packet.MaximumPacketSize, uint32(s.MaxPacketSize))
	}
	login := &packet.ConnectFields{Version: packet.V5, ClientID: []byte(s.sessionID()), Username: []byte(s.As)}
	attach := func(context.Context) (net.Conn, error) { return s.host.Broker.AttachMQTT() }
	s.local.input = make(chan *packet.FromServer)
	s.readers.Go(func() { s.local.read(s.open, attach, packet.AppendConnect(nil, login, props), packet.MaxLength) })
	ack, err := s.await(ctx, &s.local, packet.Connack)
	switch {
	case err != nil:
		return err
	case ack.Reason == packet.NotAuthorized:
		return fmt.Errorf("this server has no user %q; correct `as`", s.As)
	case ack.Reason.Failed():
		return fmt.Errorf("this server refuses the bridge's session with code %v; its log has the cause", ack.Reason)
	}
	size, _ := ack.Properties.Int(packet.MaximumPacketSize)
	s.in.maxPayload = max(int(size)-len(s.in.mark), 0)
	return nil
}

// loginRefusals explains the return codes of MQTT 3.1.1.
var loginRefusals = map[packet.Reason]string{
	packet.UnsupportedVersion: "it does not speak MQTT 3.1.1",
	packet.ClientIDInvalid:    "identifier rejected; check `client_id`",
	packet.ServerUnavailable:  "server unavailable",
	packet.BadCredentials:     "bad user name or password; check `user` and `password`",
	packet.NotAuthorized:      "not authorized; check `user`, `password`, `client_id` and the certificate",
	packet.UnspecifiedError:   "its return code is unknown",
}

// openRemote reports whether the other broker still had the session.
func (s *splice) openRemote(ctx context.Context, clean bool) (resumed bool, err error) {
	connect := packet.AppendConnect(nil, &packet.ConnectFields{
		Version: packet.V311, CleanStart: clean, KeepAlive: uint16(keepAlive / time.Second),
		ClientID: []byte(s.ClientID), Username: []byte(s.User), Password: []byte(s.Password),
	}, nil)
	s.remote.input = make(chan *packet.FromServer)
	s.readers.Go(func() { s.remote.read(s.open, s.dial, connect, s.in.maxPayload) })
	ack, err := s.await(ctx, &s.remote, packet.Connack)
	if err != nil {
		return false, err
	}
	if ack.Reason.Failed() {
		return false, fmt.Errorf("the broker refuses the login: %s", loginRefusals[ack.Reason])
	}
	return ack.SessionPresent, nil
}

// grants has the results of a SUBSCRIBE by filter.
type grants map[string]packet.Reason

// change subscribes or unsubscribes at e.
func (s *splice) change(ctx context.Context, e *end, t packet.Type, filters []string, options packet.Options) (grants, error) {
	const id = 1 // the other broker has no message in flight, and this server does not mind
	results := grants{}
	for some := range slices.Chunk(filters, filtersPerPacket) {
		e.send(packet.AppendFilters(nil, e.version, t, id, some, options))
		ack, err := s.await(ctx, e, t+1) // each answer has the next number
		if err != nil {
			return nil, fmt.Errorf("%w, after %v of %q", err, t, some)
		}
		for i := range min(len(some), len(ack.Payload)) {
			results[some[i]] = packet.Reason(ack.Payload[i])
		}
	}
	return results, nil
}

// subscribe subscribes at QoS 1, and notes what e does not grant. It returns the filters that e refuses.
func (s *splice) subscribe(ctx context.Context, e *end, filters []string, options packet.Options, remedy string) (refused []string, _ error) {
	results, err := s.change(ctx, e, packet.Subscribe, filters, atQoS1|options)
	if err != nil {
		return nil, err
	}
	for _, filter := range filters {
		if result, answered := results[filter]; !answered || result.Failed() {
			refused = append(refused, filter)
			s.refused = append(s.refused, fmt.Sprintf("%s refuses the subscription to %q: %s", e.name, filter, remedy))
		} else if result == packet.Success {
			s.refused = append(s.refused, fmt.Sprintf("%s grants only QoS 0 for %q, so an outage loses messages: allow QoS 1 there", e.name, filter))
		}
	}
	return refused, nil
}

// subscribeOut gets retained messages only for a new filter, so that a reconnection repeats none.
func (s *splice) subscribeOut(ctx context.Context) error {
	options := noRetained
	if s.Retain {
		options = retainAsPublished | retainedIfNew
	}
	unreadable, err := s.subscribe(ctx, &s.local, s.Out, options, "let the user `as` read it")
	if err != nil {
		return err
	}
	s.state.subscribe(unreadable)
	return s.pruneOut(ctx)
}

// pruneOut ends the subscriptions that have left `out`. That discards their backlogs, so one that overlaps a
// present filter stays until nothing is queued.
func (s *splice) pruneOut(ctx context.Context) error {
	session := s.session()
	var stale []string
	for _, filter := range session.Filters {
		wanted := slices.Contains(s.Out, filter) || strings.HasPrefix(filter, mqtt.RemoteFilterPrefix)
		draining := session.Queued > 0 && s.out.filters.overlap(filter)
		if !wanted && !draining {
			stale = append(stale, filter)
		}
	}
	_, err := s.change(ctx, &s.local, packet.Unsubscribe, stale, 0)
	return err
}

// subscribeIn makes the subscriptions at the other broker equal to `in`. MQTT cannot list them, so the session here
// has a record of each. A record is written before its subscription begins, and removed after that has ended.
func (s *splice) subscribeIn(ctx context.Context, resumed bool) error {
	var had, stale []string
	for _, record := range s.session().Filters {
		filter, ok := strings.CutPrefix(record, mqtt.RemoteFilterPrefix)
		if ok && slices.Contains(s.In, filter) {
			had = append(had, filter)
		} else if ok {
			stale = append(stale, filter)
		}
	}
	if len(had) > 0 && !resumed {
		const text = "bridge %s has found no session at %s, so it has missed what was published there on %q while it was away: " +
			"publish that again, and let the broker keep sessions for longer"
		s.report(health.BridgeSessionLost.New(text, s.Name, s.URL, had), 0)
	}
	if _, err := s.change(ctx, &s.local, packet.Subscribe, records(s.In), noRetained); err != nil {
		return err
	}
	// Subscribe even in a resumed session: the connection that created it may have ended before its SUBSCRIBE.
	if _, err := s.subscribe(ctx, &s.remote, s.In, 0, "permit it there"); err != nil {
		return err
	}
	if _, err := s.change(ctx, &s.remote, packet.Unsubscribe, stale, 0); err != nil {
		return err
	}
	_, err := s.change(ctx, &s.local, packet.Unsubscribe, records(stale), 0)
	return err
}

func records(filters []string) (list []string) {
	for _, filter := range filters {
		list = append(list, mqtt.RemoteFilterPrefix+filter)
	}
	return list
}
