package link

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/fleet"
	"petiole/sync/export"
	"petiole/sync/frame"
	"petiole/sync/replay"
)

// EdgeOptions are what an Edge is made of.
type EdgeOptions struct {
	Config   EdgeConfig
	Device   nkeys.KeyPair // see LoadDevice
	Sources  export.Sources
	States   export.StateStore
	Software string // version for display
	// Limiter sizes the window of each export run (nil: Fixed of
	// Config.Window).
	Limiter func() replay.Limiter
	// Answer answers what the hub asks or tells, beside exports (nil: nothing does).
	Answer func(ctx context.Context, about string, data []byte) ([]byte, error)
	// Disk describes the room where the streams are, for the hub to know (nil: it is not told).
	Disk   func() fleet.Disk
	Listen ListenFunc
	Log    *slog.Logger
}

// Edge is an edge's side of the link: it keeps one connection to a hub, comes
// back when it breaks, and replays the exports.
type Edge struct {
	conf     EdgeConfig
	cred     *credentials
	trust    *trust // nil: authorities decide about the hub
	sources  export.Sources
	states   export.StateStore
	software string
	limiter  func() replay.Limiter
	answer   func(context.Context, string, []byte) ([]byte, error)
	listen   ListenFunc
	log      *slog.Logger
	targets  []*target // configured
	exports  []*exporter
	ledgers  *export.Ledgers
	unsaved  atomic.Bool // the last attempt to save them has failed
	observer *observer

	failed    func(failure) // hears of each failed attempt, if set before Start
	buffers   sync.Once     // to look at those of the first connection
	latest    *credentials  // as read for the last connection; of run
	alarms    falseAlarms
	clustered bool // the last session was with a node of a cluster; run writes it between sessions

	cancel context.CancelFunc
	done   chan struct{}
	saver  chan struct{} // wakes the saver
	saved  chan struct{} // closed when the saver has ended

	closing atomic.Bool   // no further batch is sent
	acked   chan struct{} // wakes Close
	advised sync.Map      // the exporters that have logged their advice

	mu       sync.Mutex
	streams  chan struct{} // closed, and replaced, when streams come or go
	up       chan struct{} // closed, and replaced, when a hub has welcomed the edge
	session  *session
	learned  []*target // see nodes.go
	status   EdgeStatus
	troubles troubles // since the link was up
}

// NewEdge checks the configuration and returns an edge that is not started.
func NewEdge(o EdgeOptions) (*Edge, error) {
	c := o.Config
	c.Timing.defaults()
	if len(c.URLs) == 0 {
		return nil, errors.New("link: no hub URL is set")
	}
	e := &Edge{
		conf: c, sources: o.Sources, states: o.States, software: o.Software,
		limiter: o.Limiter, answer: o.Answer, listen: o.Listen, log: o.Log,
		done: make(chan struct{}), saver: make(chan struct{}, 1), saved: make(chan struct{}), acked: make(chan struct{}, 1),
		streams: make(chan struct{}), up: make(chan struct{}), troubles: troubles{}, alarms: newFalseAlarms(),
	}
	if e.log == nil {
		e.log = slog.New(slog.DiscardHandler)
	}
	if e.limiter == nil {
		window := c.Window
		if window <= 0 {
			window = replay.DefaultWindow
		}
		e.limiter = func() replay.Limiter { return replay.Fixed(window) }
	}
	var err error
	if e.cred, err = loadCredentials(o.Device, c.Auth); err != nil {
		return nil, fmt.Errorf("link: %w", err)
	}
	e.latest = e.cred
	e.status.EdgeID = e.cred.deviceID
	if c.TLS.Pinned != "" {
		if e.trust, err = newTrust(c.TLS.Pinned, e.states, e.log); err != nil {
			return nil, fmt.Errorf("link: %w", err)
		}
	}
	for _, u := range c.URLs {
		t, err := newTarget(u, &c.TLS)
		if err != nil {
			return nil, fmt.Errorf("link: %w", err)
		}
		e.targets = append(e.targets, t)
	}
	e.loadNodes()
	for _, x := range c.Exports {
		if x.To == "" {
			x.To = x.Stream
		}
		twice := slices.ContainsFunc(e.exports, func(o *exporter) bool { return o.conf.same(&x) })
		if x.Stream == "" && (len(x.Subjects) == 0 || x.To == "") || twice {
			return nil, fmt.Errorf("link: export of stream %q to %q is empty or listed twice", x.String(), x.To)
		}
		e.exports = append(e.exports, &exporter{e: e, conf: x, busy: make(chan struct{}, 1), troubles: troubles{}})
	}
	e.openLedgers()
	e.observer = &observer{e: e, disk: o.Disk, gauges: make([]gauge, len(e.ledgers.Rows()))}
	return e, nil
}

// Start begins to connect. The edge works until Close.
func (e *Edge) Start() {
	ctx, cancel := context.WithCancel(context.Background())
	e.cancel = cancel
	e.status.Since = time.Now()
	unwatch := e.sources.WatchStreams(func() {
		e.ledgers.Changed()
		e.mu.Lock()
		close(e.streams)
		e.streams = make(chan struct{})
		e.mu.Unlock()
	})
	unkeep, unpress := func() {}, func() {}
	if k, ok := e.sources.(export.Keeper); ok {
		unkeep, unpress = k.OnKeep(e.holds), k.OnPressure(e.relieve)
	}
	go e.save(ctx)
	var followers sync.WaitGroup
	followers.Go(func() { e.observer.run(ctx) })
	for _, x := range e.exports {
		x.holdNamed()
		followers.Go(func() { x.follow(ctx) })
	}
	go func() {
		defer close(e.done)
		defer followers.Wait()
		defer unwatch()
		defer unkeep()
		defer unpress()
		e.run(ctx)
	}()
}

// Close ends the connection, stores the exports' states and returns.
func (e *Edge) Close() error {
	if e.cancel == nil {
		return nil
	}
	e.finishSending()
	e.cancel()
	<-e.done
	<-e.saved
	e.relieve()
	errs := []error{e.ledgers.Close()}
	for _, x := range e.exports {
		errs = append(errs, x.save(false))
	}
	if c, ok := e.states.(io.Closer); ok {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// closeWait bounds how long Close waits for acknowledgements.
const closeWait = time.Second

// finishSending waits for the acknowledgements of the batches under way. If the next configuration
// sends their stream elsewhere, an unacknowledged batch arrives in both places.
func (e *Edge) finishSending() {
	if e.closing.Swap(true) {
		return
	}
	timer := time.NewTimer(closeWait)
	defer timer.Stop()
	for slices.ContainsFunc(e.exports, (*exporter).sending) {
		select {
		case <-e.acked:
		case <-timer.C:
			return
		}
	}
}

// sending reports whether batches wait for their acknowledgement.
func (x *exporter) sending() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.win == nil {
		return false
	}
	_, batches := x.win.InFlight()
	return batches > 0
}

// streamsChanged returns a channel that is closed when streams come or go.
func (e *Edge) streamsChanged() <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.streams
}

// run connects, over and over.
func (e *Edge) run(ctx context.Context) {
	var jitter time.Duration
	var d *dialed
	// At the start a configured URL gets time to answer: a second handshake would waste a slow line.
	e.schedule(e.allTargets()[len(e.targets):], time.Now().Add(e.conf.Timing.Reconnect))
	for targets := e.targets; ctx.Err() == nil; {
		if d == nil {
			e.schedule(targets, time.Now().Add(jitter))
			var err error
			if d, err = e.connect(ctx); err != nil {
				return // ctx ended
			}
		}
		s := newSession(e, d)
		e.mu.Lock()
		e.session = s
		e.mu.Unlock()
		err := s.run(ctx)
		e.mu.Lock()
		e.session = nil
		if e.status.Connected {
			e.status.Connected, e.status.Since, e.status.RTT = false, time.Now(), 0
		}
		e.mu.Unlock()
		if d = s.successor.Load(); ctx.Err() != nil {
			break
		}
		if !errors.Is(err, errMoving) {
			e.after(s.d.t, s, err)
		}
		if e.clustered = s.clustered(); e.clustered {
			targets = e.rotation(s.d.t)
		} else {
			targets = e.allTargets()
		}
		// Many edges lose a hub in the same moment; they do not all come
		// back in the same.
		jitter = time.Duration(rand.Int64N(int64(e.conf.Timing.Reconnect / 5)))
	}
	if d != nil {
		d.close(&frame.Error{Code: frame.CodeShutdown, Text: "the edge is shutting down"})
	}
}

// schedule spreads the first attempts to the targets over one interval, from start on.
func (e *Edge) schedule(targets []*target, start time.Time) {
	for i, t := range targets {
		if at := start.Add(e.conf.Timing.Reconnect * time.Duration(i) / time.Duration(len(targets))); t.next.Before(at) {
			t.next = at
		}
	}
}

// after decides when the target of a session that ended is tried again.
func (e *Edge) after(t *target, s *session, err error) {
	now := time.Now()
	var fe *frame.Error
	code := frame.CodeNone
	if errors.As(err, &fe) {
		code = fe.Code
	}
	kind := troubleAway
	switch code {
	case frame.CodeAuth, frame.CodeDenied, frame.CodeVersion, frame.CodeProtocol,
		frame.CodeTooLarge, frame.CodeSuperseded, frame.CodeBusy, frame.CodeInternal:
		kind = code.String()
		if s.welcomed && now.Sub(s.began) > e.conf.Timing.RetryMax {
			t.backoff = 0
		}
		t.refused(now, &e.conf.Timing, fe.RetryAfter)
		if code == frame.CodeAuth || code == frame.CodeDenied || code == frame.CodeSuperseded {
			for _, other := range e.allTargets() { // the other nodes would say the same
				if other.learned {
					other.next = t.next
				}
			}
		}
	default:
		if s.welcomed { // what was before counts no more
			t.backoff, t.next = 0, now
		} else {
			t.next = now.Add(e.conf.Timing.Reconnect)
		}
	}
	if code == frame.CodeMoved { // the next node may take the edge, and be isolated as well
		kind = code.String()
		for _, x := range e.exports {
			x.sentAway(fe)
		}
	}
	if code == frame.CodeSuperseded {
		err = fmt.Errorf("%w; if this edge has been cloned, give each clone a device key of its own (move %s away)", err, DeviceFile)
	}
	if code == frame.CodeAuth && fe.Text == oldHub {
		err = fmt.Errorf("%w%s", err, oldRemedy)
	}
	what := "link to hub ended"
	if !s.welcomed {
		what = "hub answers, but there is no link"
	}
	e.fail(kind, what, t.url, err)
}

// Acknowledged positions are noted when none has come for saveQuiet, and after
// saveEvery if they keep coming. After a power cut, losing some costs comparing a
// few more batches. For a copy of the store that is restored later it decides
// how much is sent twice: what the hub acknowledged beyond the saved positions,
// if the hub has gone on by more batches than its ladder holds. So a copy made
// when everything had arrived is to have it all, and saving must not compete
// with publishers for the disk while they are busy.
const (
	saveQuiet = 50 * time.Millisecond
	saveEvery = time.Second
)

// save stores states that changed, coalesced.
func (e *Edge) save(ctx context.Context) {
	defer close(e.saved)
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.saver:
		}
		latest := time.After(saveEvery)
		for quiet := false; !quiet; {
			select {
			case <-ctx.Done():
				return
			case <-e.saver:
				continue
			case <-time.After(saveQuiet):
			case <-latest:
			}
			quiet = true
		}
		e.saveLedgers(time.Now()) // before the streams release what the hub has
		for _, x := range e.exports {
			if err := errors.Join(x.confirm(), x.note()); err != nil {
				x.fail(err)
				// What the hub has may be all that makes room, and it has nothing more to tell.
				time.AfterFunc(e.conf.Timing.RetryMin, e.saveSoon)
			}
		}
	}
}

// saveSoon wakes the saver.
func (e *Edge) saveSoon() {
	select {
	case e.saver <- struct{}{}:
	default:
	}
}

// Status returns a snapshot.
func (e *Edge) Status() EdgeStatus {
	now := time.Now()
	st := e.snapshot(now)
	st.Exports = slices.DeleteFunc(st.Exports, func(x ExportStatus) bool { return x.settled(now) })
	return st
}

// snapshot is Status with an entry for each of the ledgers' rows.
func (e *Edge) snapshot(now time.Time) EdgeStatus {
	e.mu.Lock()
	st, s := e.status, e.session
	e.mu.Unlock()
	if s != nil && st.Connected {
		st.RTT = s.d.conn.ConnectionStats().SmoothedRTT
	}
	st.Exports = e.exportStatuses(now)
	return st
}

// EdgeID returns the public device key.
func (e *Edge) EdgeID() string { return e.cred.deviceID }
