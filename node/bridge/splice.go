package bridge

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"petiole/internal/mqtt/packet"
)

const (
	keepAlive = time.Minute // AWS IoT Core allows 30 to 1,200 seconds, and Azure Event Grid 1,160
	// answerTimeout limits a dial with its login, and each subscription.
	answerTimeout = 20 * time.Second
	// ackTimeout is how long a message that the broker has read waits for its PUBACK. Only a new connection may repeat it.
	ackTimeout = 10 * time.Second
	// watchEvery is how often a splice looks after its connection.
	watchEvery = time.Second
	// reviewEvery is how often it looks at its session, for which the queue walks through all sessions.
	reviewEvery = 5 * time.Second
	// minRenewal is the first pause before the bridge tries again what was refused. It doubles up to alarmAfter.
	minRenewal = 10 * time.Second
	// finishTimeout is how long an orderly end waits for acknowledgements, which spare repeats.
	finishTimeout = time.Second
)

var (
	errTimeout = errors.New("timeout")
	errRenew   = errors.New("the bridge reconnects, to repeat what was refused")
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
	lacks         []string // why some messages do not come through this splice
	greeting      greeting
	changed       time.Time // when the latest SUBSCRIBE or UNSUBSCRIBE has left for the other broker

	pingEvery time.Duration
	pinged    time.Time // when the latest PINGREQ has left
	pinging   bool      // the next PINGRESP proves that the broker has read all that preceded [splice.ping]
	unponged  int       // the PINGREQs without an answer

	savedFacts []string // the session's records of the audiences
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
func (b *bridge) endRemoteSession(ctx context.Context, clientID string) error {
	return b.withSplice(ctx, func(s *splice) error {
		_, err := s.openRemote(ctx, clientID, true)
		if err == nil {
			s.remote.send(packet.AppendEmpty(nil, packet.Disconnect))
		}
		return err
	})
}

// withSplice calls use, and again at once for as long as the other broker may only dislike the version of MQTT.
func (b *bridge) withSplice(ctx context.Context, use func(*splice) error) error {
	for {
		s := &splice{
			bridge:    b,
			local:     end{name: "this server", version: packet.V5},
			remote:    end{name: "the broker", version: b.dialect.version()},
			pingEvery: keepAlive / 2,
			pinged:    time.Now(),
		}
		err := s.use(ctx, use)
		if again := b.dialect.note(s.greeting); !again || ctx.Err() != nil {
			return err
		}
	}
}

func (s *splice) use(ctx context.Context, use func(*splice) error) error {
	var cut context.CancelFunc
	s.open, cut = context.WithCancel(context.WithoutCancel(ctx))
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
	if err := s.settleFields(ctx); err != nil {
		return err
	}
	clientID := s.clientID(s.session())
	resumed, err := s.openRemote(ctx, clientID, false)
	if err != nil {
		return err
	}
	if err := s.subscribeIn(ctx, resumed); err != nil {
		return err
	}
	s.state.connect(time.Now(), s.remote.version, strings.Join(s.lacks, "; "))
	s.log.Info("MQTT bridge connected", "client_id", clientID, "version", s.remote.version, "session_resumed", resumed)
	s.out.start()
	return s.out.blame(s.carry(ctx))
}

// lack records why some messages do not come through this splice.
func (s *splice) lack(why string) {
	s.lacks = append(s.lacks, why)
	s.state.lack(strings.Join(s.lacks, "; "))
}

// carry passes messages on, and looks after the connection.
func (s *splice) carry(ctx context.Context) error {
	began := time.Now()
	for reviewed := began; ; {
		if err := s.idle(ctx, watchEvery); err != nil {
			return err
		}
		now := time.Now()
		if err := s.watch(now); err != nil {
			return err
		}
		if err := s.watchAudiences(ctx); err != nil {
			return err
		}
		if now.Sub(reviewed) < reviewEvery {
			continue
		}
		reviewed = now
		if err := s.review(ctx, now, now.Sub(began)); err != nil {
			return err
		}
	}
}

// review does the chores of a splice of that age.
func (s *splice) review(ctx context.Context, now time.Time, age time.Duration) error {
	s.state.observe(now, s.waiting())
	if age >= soundAfter && !s.in.stopped { // the broker has repeated what it still had
		s.in.advance(inherited)
	}
	if age >= minRenewal && s.renews(now) {
		return errRenew
	}
	return s.pruneOut(ctx)
}

// watch tells a slow line from a dead one, and from a broker that has discarded a message. A PINGRESP proves that the
// broker has read all that has left before the PINGREQ.
func (s *splice) watch(now time.Time) error {
	patience, doubts := keepAlive, s.in.needsPing()
	if len(s.out.flights) > 0 {
		oldest := s.out.flights[0]
		if !oldest.read.IsZero() && s.remote.arriving(now, ackTimeout) {
			oldest.read = now
		}
		if !oldest.read.IsZero() && now.Sub(oldest.read) >= ackTimeout {
			return errDiscarded
		}
		patience += slowly(oldest.size)
		doubts = doubts || !oldest.pinged && now.Sub(oldest.sent) >= watchEvery
	}
	if now.Sub(*s.remote.heard.Load()) >= patience {
		return fmt.Errorf("the broker has been silent for %v", patience.Round(time.Second))
	}
	if s.unponged == 0 && doubts {
		s.ping()
	}
	s.keepAlive(now)
	return nil
}

// ping asks for a proof of what the broker has read. No other PINGREQ may be unanswered.
func (s *splice) ping() {
	s.pinging = true
	s.out.onPing()
	s.in.advance(acknowledged)
	s.sendPing()
}

// keepAlive pings in time, even if the answers wait behind a long message. The broker would close otherwise.
func (s *splice) keepAlive(now time.Time) {
	if now.Sub(s.pinged) >= s.pingEvery {
		s.sendPing()
	}
}

func (s *splice) sendPing() {
	s.pinged = time.Now()
	s.unponged++
	s.remote.send(packet.AppendEmpty(nil, packet.Pingreq))
}

func (s *splice) onPong() {
	s.unponged = max(s.unponged-1, 0)
	if s.pinging {
		s.pinging = false
		s.out.onPong(time.Now())
		s.in.advance(pinged)
	}
}

// renews reports whether it is time to try again what was refused. That takes a new connection, because some brokers
// read their policy only at the login. The splice has had time to meet the earlier refusals again.
func (s *splice) renews(now time.Time) bool {
	s.out.reportAside()
	if len(s.out.aside)+len(s.lacks) == 0 {
		if len(s.out.held)+len(s.out.flights) == 0 {
			s.renewal, s.renewAt = 0, time.Time{}
		}
		return false
	}
	if now.Before(s.renewAt) {
		return false
	}
	s.renewAt = now.Add(s.renewal.Next(2*minRenewal, alarmAfter))
	s.refusals.pardon()
	return true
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

// idle handles packets for a time.
func (s *splice) idle(ctx context.Context, d time.Duration) error {
	if err := s.pump(ctx, d, func() bool { return false }); !errors.Is(err, errTimeout) {
		return err
	}
	return nil
}

// pump handles packets until done reports true. After the timeout it returns errTimeout.
func (s *splice) pump(ctx context.Context, timeout time.Duration, done func() bool) (err error) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	defer s.flush()
	for handled := 0; err == nil && !done(); handled++ {
		if waiting := len(s.local.input) + len(s.remote.input); waiting == 0 || handled%readAhead == 0 {
			s.flush()
		}
		select {
		case p := <-s.local.input:
			err = s.handle(&s.local, p, s.out.onPublish, s.in.onAck)
		case p := <-s.remote.input:
			err = s.handle(&s.remote, p, s.in.onPublish, s.out.onAck)
		case <-s.out.due.C:
			s.out.launch()
		case <-timer.C:
			err = errTimeout
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return err
}

func (s *splice) flush() {
	s.remote.flush()
	s.local.flush()
}

// handle takes a packet from e. p is nil if the connection has ended.
func (s *splice) handle(e *end, p *packet.FromServer, onPublish, onAck func(*packet.FromServer)) error {
	if p == nil {
		return e.failure()
	}
	switch p.Type {
	case packet.Publish:
		e.messages++
		onPublish(p)
	case packet.Puback, packet.Pubrec:
		onAck(p)
	case packet.Pubrel:
		e.send(packet.AppendAck(nil, e.version, packet.Pubcomp, p.ID, packet.Success, nil))
	case packet.Pubcomp:
	case packet.Pingresp:
		s.onPong()
	case packet.Disconnect:
		return &closeError{e, p.Reason}
	default:
		e.answer = p
	}
	return nil
}

// awaitBehind handles packets until done reports true. An answer may wait behind messages, so the timeout counts from the
// last of their bytes.
func (s *splice) awaitBehind(ctx context.Context, e *end, done func() bool) error {
	for moved, messages := time.Now(), e.messages; ; {
		err := s.pump(ctx, watchEvery, done)
		now := time.Now()
		if e.messages > messages || e.arriving(now, watchEvery) {
			moved, messages = now, e.messages
		}
		if !errors.Is(err, errTimeout) || now.Sub(moved) >= answerTimeout {
			return err
		}
		if s.greeting == admitted {
			s.keepAlive(now)
		}
	}
}

// await returns the next answer of e, which must have the type t.
func (s *splice) await(ctx context.Context, e *end, t packet.Type) (*packet.FromServer, error) {
	e.answer = nil
	err := s.awaitBehind(ctx, e, func() bool { return e.answer != nil })
	switch {
	case errors.Is(err, errTimeout):
		return nil, fmt.Errorf("%s has sent no %v within %v", e.name, t, answerTimeout)
	case err == nil && e.answer.Type != t:
		return nil, fmt.Errorf("%s has sent %v in place of %v", e.name, e.answer.Type, t)
	}
	return e.answer, err
}
