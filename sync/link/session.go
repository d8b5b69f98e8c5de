package link

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"petiole/sync/frame"
)

// session is an edge's use of one connection.
type session struct {
	e        *Edge
	d        *dialed
	out      *outbox
	talk     *dialogue
	welcome  frame.Welcome
	welcomed bool // the hub took us; read after run has returned

	began     time.Time
	asked     atomic.Uint64 // packets received when something was last written, and 1
	written   chan struct{} // wakes failover
	pings     atomic.Uint64
	moving    atomic.Bool            // see move
	successor atomic.Pointer[dialed] // the connection to go on with

	ctx    context.Context
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup
	large  *turns

	mu     sync.Mutex
	nextID uint32
	runs   map[uint32]*run
	ready  chan struct{} // closed at the welcome
}

func newSession(e *Edge, d *dialed) *session {
	return &session{
		e: e, d: d, began: time.Now(), runs: map[uint32]*run{}, ready: make(chan struct{}), large: newTurns(),
		written: make(chan struct{}, 1),
	}
}

// run uses the connection until it ends and returns why it did.
func (s *session) run(ctx context.Context) error {
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	stop := context.AfterFunc(s.d.conn.Context(), func() {
		s.cancel(context.Cause(s.d.conn.Context()))
	})
	defer stop()
	err := s.start()
	if err == nil {
		s.watch()
	}
	if err != nil {
		s.cancel(err)
	}
	cause := context.Cause(s.ctx)
	bye := &frame.Error{Code: frame.CodeNone, Text: "link closed"}
	var fe *frame.Error
	switch {
	case ctx.Err() != nil:
		bye.Code, bye.Text = frame.CodeShutdown, "the edge is shutting down"
	case errors.As(cause, &fe):
		bye = fe
	case cause != nil && remote(cause) == nil:
		bye = asError(cause, frame.CodeInternal)
	}
	s.d.close(bye)
	s.wg.Wait()
	return explain(cause, s.d.t.url, s.e.conf.Timing.Idle)
}

// explain turns what ended a connection into what a user should read.
func explain(err error, url string, idle time.Duration) error {
	if fe := remote(err); fe != nil {
		return fe
	}
	var (
		it *quic.IdleTimeoutError
		sr *quic.StatelessResetError
	)
	switch {
	case errors.As(err, &it):
		return fmt.Errorf("nothing heard from %s for %v: the network or the hub is down", url, idle)
	case errors.As(err, &sr):
		return fmt.Errorf("the hub at %s was restarted", url)
	case unsent(err) != "":
		return noWay(url, err)
	}
	return err
}

// start says hello and starts the goroutines.
func (s *session) start() error {
	ctl, err := s.d.conn.OpenStream()
	if err != nil {
		return fmt.Errorf("open control stream: %w", err)
	}
	ctl.SetPriority(0, true) // before any batch
	secret, err := tlsSecret(s.d.conn)
	if err != nil {
		return err
	}
	h := frame.Hello{
		MinVersion: frame.MinVersion, MaxVersion: frame.Version,
		Features: frame.FeatureQuiet | frame.FeatureBrief | frame.FeatureTokens | frame.FeatureAsk | frame.FeatureAccounts | frame.FeatureMark | frame.FeatureReport | frame.FeatureNodes | frame.FeatureMove,
		Name:     s.e.conf.Name, Software: s.e.software,
	}
	if !s.e.conf.NoCompression {
		h.Features |= frame.FeatureS2
	}
	s.e.latest = s.e.latest.renewed(s.e.log)
	h, err = s.e.latest.hello(h, secret)
	if err != nil {
		return err
	}
	s.out = newOutbox(ctl, s.cancel)
	s.out.wrote = s.wrote
	s.talk = newDialogue(s.out, controlLimit, s.e.answer)
	s.out.add(h.Append)
	for _, x := range s.e.exports {
		s.goDo(func() error { return x.drive(s) })
	}
	s.out.start()
	s.goDo(func() error { return s.read(ctl) })
	s.goDo(s.failover)
	return nil
}

// clustered reports whether the hub has other nodes. Before the welcome, earlier sessions tell.
func (s *session) clustered() bool {
	if s.isReady() {
		return s.welcome.Features&frame.FeatureNodes != 0
	}
	return s.e.clustered
}

// handOver makes d the connection to go on with, unless there is one already.
func (s *session) handOver(d *dialed) {
	if !s.successor.CompareAndSwap(nil, d) {
		d.close(&frame.Error{Text: errOvertaken.Error()})
	}
}

// goDo runs fn beside; its failure ends the session.
func (s *session) goDo(fn func() error) {
	s.wg.Add(1)
	go func() {
		defer s.wg.Done()
		if err := fn(); err != nil {
			s.cancel(err)
		}
	}()
}

// read takes the hub's control frames.
func (s *session) read(ctl io.Reader) error {
	r := frame.NewReader(ctl, controlLimit)
	var buf []byte
	for {
		t, content, err := r.Next(buf)
		if err != nil {
			if s.ctx.Err() != nil {
				return nil
			}
			if errors.Is(err, io.EOF) {
				// A close with its reason follows; give it the time to arrive.
				select {
				case <-s.ctx.Done():
					return nil
				case <-time.After(time.Second):
				}
			}
			return fmt.Errorf("read control stream: %w", err)
		}
		buf = content
		if err := s.handle(t, content); err != nil {
			return err
		}
		if t == frame.TypeWelcome {
			r.Brief = s.welcome.Features&frame.FeatureBrief != 0
			if s.welcome.Features&frame.FeatureAsk != 0 {
				r.SetLimit(maxAnswer)
			}
		}
	}
}

func (s *session) handle(t frame.Type, content []byte) error {
	select {
	case <-s.ready:
	default:
		if t != frame.TypeWelcome && t != frame.TypeError {
			return &frame.Error{Code: frame.CodeProtocol, Text: fmt.Sprintf("the hub sent %v before its welcome", t)}
		}
	}
	switch t {
	case frame.TypeWelcome:
		w, err := frame.DecodeWelcome(content)
		if err != nil {
			return err
		}
		if w.Version < frame.MinVersion || w.Version > frame.Version {
			return &frame.Error{Code: frame.CodeVersion, Text: fmt.Sprintf("the hub chose protocol version %d, this edge speaks %d to %d", w.Version, frame.MinVersion, frame.Version)}
		}
		if s.welcomed {
			return &frame.Error{Code: frame.CodeProtocol, Text: "the hub sent a second welcome"}
		}
		s.welcome, s.welcomed = w, true
		now := time.Now()
		s.e.mu.Lock()
		st := &s.e.status
		st.Connected, st.Since, st.URL = true, now, s.d.t.url
		st.HubName, st.HubID, st.HubVersion, st.HubAccount = w.Name, w.HubID, w.Software, w.Account
		st.Attempts, st.Connects = 0, st.Connects+1
		clear(s.e.troubles)
		s.e.mu.Unlock()
		s.e.log.Info("link to hub is up", "url", s.d.t.url, "hub", w.Name, "hub_id", w.HubID)
		close(s.ready)
		s.e.mu.Lock()
		close(s.e.up)
		s.e.up = make(chan struct{})
		s.e.mu.Unlock()
		if !s.clustered() && !s.d.t.learned {
			s.e.learnNodes(nil)
		}
	case frame.TypeAccept:
		a, err := frame.DecodeAccept(content)
		if err != nil {
			return err
		}
		if r := s.find(a.Offer); r != nil {
			select {
			case r.accept <- a:
			default:
				return &frame.Error{Code: frame.CodeProtocol, Text: "the hub accepted an offer twice"}
			}
		}
	case frame.TypePosition:
		id, p, err := frame.DecodePosition(content)
		if err != nil {
			return err
		}
		if r := s.find(id); r != nil {
			r.ack(p, &p.Msgs)
		}
	case frame.TypeAck:
		a, err := frame.DecodeAck(content)
		if err != nil {
			return err
		}
		if r := s.find(a.Offer); r != nil {
			r.brief(a)
		}
	case frame.TypeAsk:
		if q, err := frame.DecodeAsk(content); err == nil && (s.e.notice(&q) || s.moveNotice(&q)) {
			return nil
		}
		return s.talk.request(s.ctx, content, s.goDo)
	case frame.TypeAnswer:
		return s.talk.answered(content)
	case frame.TypePing:
		s.out.add(func(b []byte) []byte { return frame.AppendPong(b, content) })
	case frame.TypePong: // its packet has told watch all that it needs
	case frame.TypeError:
		fe, err := frame.DecodeError(content)
		if err != nil {
			return err
		}
		if fe.Offer == 0 {
			return fe
		}
		if r := s.find(fe.Offer); r != nil {
			r.cancel(fe)
		}
	default:
		return &frame.Error{Code: frame.CodeProtocol, Text: fmt.Sprintf("the hub sent %v on the control stream", t)}
	}
	return nil
}

// offer numbers a run and queues its offer in one step: the hub takes offers in the
// order of their numbers only.
func (s *session) offer(r *run, o frame.Offer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.runs) >= frame.MaxOffers {
		return fmt.Errorf("a hub takes %d exports of an edge at a time, and as many are there: export fewer streams, or run a second edge", frame.MaxOffers)
	}
	s.nextID++
	r.id, o.ID = s.nextID, s.nextID
	s.runs[r.id] = r
	s.out.add(o.Append)
	return nil
}

func (s *session) find(id uint32) *run {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.runs[id]
}
