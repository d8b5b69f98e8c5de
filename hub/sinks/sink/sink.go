package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/storage/vfs"
)

const (
	pollInterval  = time.Second      // how often a node looks at its copy of the stream
	watchInterval = 10 * time.Second // how often a node that does not write reads the position
	// staleAfter is the age from which a position is an error, so the check fails at five minutes.
	staleAfter = 5*time.Minute - errorPatience

	minRetry, maxRetry = 100 * time.Millisecond, 5 * time.Second
	// A call's timeout doubles whenever it expires, so that a slow destination still makes progress.
	minTimeout, maxTimeout = time.Minute, 16 * time.Minute
	// stopGrace is how long a stop waits for the last commit, and then again for its cancellation.
	stopGrace = time.Second
)

var errSilent = errors.New("the destination does not answer: check its server or its disk, the network and locks")

// Cluster is what a sink needs from a hub with several nodes.
type Cluster interface {
	// Leader returns the node that leads a stream, or "", and whether the stream exists.
	Leader(account, stream string) (node string, exists bool)
}

// Options configure a sink. Only Account, Cluster, Home, Planned, Prefixes and Statements may be zero.
type Options struct {
	Name, Account, Stream string

	Destination Destination // the sink closes it
	Label       string      // names the destination, such as "table sales"

	StoreDir string // has the sink's [Memo]
	Disk     vfs.Disk

	Engine  *jetstream.Engine
	Cluster Cluster
	// Home returns the other cluster that has the stream, or "".
	Home func() string
	// Planned reports whether a plan or an invitation names the stream.
	Planned func() bool
	// Prefixes returns the prefixes that an edge uses in the stream, or has lately.
	Prefixes func(edge string) []string
	// Statements asks all clusters. Without it the sink writes no periods.
	Statements func(context.Context, completeness.Query) completeness.Answer
	// Awaited names a sink, a bridge or an export that still needs a message of the stream, or returns "".
	// Only an [Eraser] needs it, History and Queue.
	Awaited func(Erasable) string
	History History
	Queue   Queue
	// Config returns the configuration of a stream on any node, or nil.
	Config func(account, stream string) *api.StreamConfig
	Now    func() time.Time
	Log    *slog.Logger
}

// Sink writes a stream while this node leads it, and otherwise watches the position. It idles while another
// cluster has the stream.
type Sink struct {
	o        Options
	account  string        // as the engine names it
	every    time.Duration // see [Limits]
	started  time.Time
	progress progress
	board    *board
	service  service
	erasures eraseService

	sampling  sync.Mutex       // keeps samples in order
	wake      lifecycle.Signal // ends the pause between two attempts
	displaced atomic.Bool      // another hub writes to the destination, so this sink waits for a reload
	saving    sync.WaitGroup
	stopping  chan struct{}
	cancel    context.CancelFunc
	done      chan struct{}

	// Only the goroutine of run uses these.
	claim     claim
	claimed   [16]byte   // the UID of the claim's stream
	unwritten *unwritten // what the last writer has left, or nil
	backoff   retry.Backoff
	timeout   time.Duration
	logged    map[EventKind]time.Time // some events come with each batch

	checkFailures int // see [maxCheckFailures]
}

// Start starts a sink. It does not wait for the destination.
func Start(o Options) *Sink {
	o.Log = o.Log.With("sink", accounts.Label(o.Account, o.Name), "destination", o.Label)
	ctx, cancel := context.WithCancel(context.Background())
	s := &Sink{
		o:        o,
		account:  cmp.Or(o.Account, accounts.Global),
		every:    o.Destination.Limits().Every,
		started:  o.Now(),
		progress: progress{now: o.Now},
		wake:     lifecycle.NewSignal(),
		stopping: make(chan struct{}),
		cancel:   cancel,
		done:     make(chan struct{}),
		timeout:  minTimeout,
		logged:   map[EventKind]time.Time{},
		board:    newBoard(),
		service:  service{now: o.Now, placed: lifecycle.NewSignal()},
		erasures: eraseService{calls: make(chan eraseCall, maxEraseCalls)},
	}
	s.progress.memo = s.loadMemo()
	s.sample()
	s.saving.Go(s.keepMemo)
	go func() {
		defer close(s.done)
		var polling sync.WaitGroup
		polling.Go(s.poll)
		s.run(ctx)
		o.Destination.Close()
		polling.Wait()
	}()
	return s
}

// Stop commits the rows that the sink has collected, if that is quick, and ends the sink. It abandons
// a call that ignores its context, such as a write to a dead network mount.
func (s *Sink) Stop() {
	close(s.stopping)
	for range 2 {
		select {
		case <-s.done:
		case <-time.After(stopGrace):
		}
		s.cancel()
	}
	s.saving.Wait()
	memo := s.progress.remembered()
	s.saveMemo(&memo)
}

// Reloaded makes a failing sink try again at once. One that has given way to another hub takes over.
func (s *Sink) Reloaded() {
	s.displaced.Store(false)
	s.wake.Wake()
}

// Status describes the sink. It does not wait for the destination.
func (s *Sink) Status() fleet.Sink {
	s.sample()
	st := fleet.Sink{
		Name:        escape.Line(s.o.Name),
		Account:     s.o.Account,
		Stream:      s.o.Stream,
		Destination: escape.Line(s.o.Label),
	}
	st.Home = escape.Line(s.home())
	if st.Home != "" {
		st.Summary = fmt.Sprintf("idle, because the stream lives in cluster %s, and only the sinks there write it", st.Home)
		return st
	}
	s.progress.describe(&st, s.every)
	if st.Error == "" && s.awaitsEdge() {
		st.Summary = "waits for the first edge"
		st.SetConditions(health.List{health.SinkAwaitsEdge.New("%s waits for the first edge", st.Destination)})
	}
	if st.Writer {
		st.Conditions = append(st.Conditions, s.erasures.conditions()...)
		st.SetConditions(append(st.Conditions, s.board.conditions()...))
	}
	return st
}

// Memo returns what the node remembers about the sink. The caller must not modify it.
func (s *Sink) Memo() Memo { return s.progress.remembered() }

func (s *Sink) stopped() bool {
	select {
	case <-s.stopping:
		return true
	default:
		return false
	}
}

func (s *Sink) home() string {
	if s.o.Home == nil {
		return ""
	}
	return s.o.Home()
}

// led returns the stream if this node leads it, or nil.
func (s *Sink) led() *jetstream.Stream {
	if st, ok := s.o.Engine.StreamOf(s.account, s.o.Stream); ok && st.Leading() {
		return st
	}
	return nil
}

// sample records the stream's state, and returns how long the oldest message has waited.
func (s *Sink) sample() time.Duration {
	s.sampling.Lock()
	defer s.sampling.Unlock()
	st, ok := s.o.Engine.StreamOf(s.account, s.o.Stream)
	if !ok {
		return s.progress.setReplica(nil)
	}
	return s.progress.setReplica(replicaOf(st))
}

func replicaOf(st *jetstream.Stream) *replica {
	r := &replica{
		State:    st.State(),
		identity: st.Identity(),
		leading:  st.Leading(),
		created:  st.Created(),
		config:   st.SharedConfig(),
	}
	if r.config.Mirror != nil {
		r.skipped = st.Unused()
	}
	return r
}

// poll follows the stream, also while the destination hangs. It wakes run when this node begins to lead.
func (s *Sink) poll() {
	changed := lifecycle.NewSignal()
	defer s.o.Engine.WatchStreams(changed.Wake)()
	var led *jetstream.Stream
	for {
		s.sample()
		if now := s.led(); now != led {
			led = now
			s.wake.Wake()
		}
		select {
		case <-changed:
		case <-time.After(pollInterval):
		case <-s.stopping:
			return
		}
	}
}

// run writes or watches until the sink stops.
func (s *Sink) run(ctx context.Context) {
	for !s.stopped() {
		pause := watchInterval
		if st := s.led(); st != nil {
			if err := s.write(ctx, st); !errors.Is(err, errEnded) {
				s.report(err)
			}
			pause = s.backoff.Next(minRetry, maxRetry)
		} else if s.home() != "" { // this cluster may not even reach the destination
			s.unwritten, pause = nil, pollInterval
			s.report(nil)
		} else {
			s.unwritten = nil
			err := s.watch(ctx)
			s.report(err)
			if err != nil {
				pause = maxRetry
			}
		}
		select {
		case <-time.After(pause):
		case <-s.wake:
		case <-s.stopping:
		}
	}
}

// report records an error, or with nil that the sink works. It logs each change.
func (s *Sink) report(err error) {
	if err == nil {
		s.backoff = 0
	}
	text, changed := s.progress.setError(err)
	switch {
	case !changed || s.stopped():
	case errors.Is(err, errNoStream) && s.isNew(): // a hub starts before it gets its fleet file
		s.o.Log.Info("a sink waits for its stream")
	case err != nil:
		s.o.Log.Warn("a sink fails, and keeps trying", "error", text)
	default:
		s.o.Log.Info("a sink works")
	}
}

// call runs a method of the destination with a timeout.
func (s *Sink) call(ctx context.Context, method func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	end := s.progress.beginCall()
	err := method(ctx)
	end(err)
	if err != nil && ctx.Err() != nil {
		s.timeout = min(2*s.timeout, maxTimeout)
		return errSilent
	}
	return err
}

var errNoStream = errors.New("there is no stream")

// noStream returns the [errNoStream] that names the sink's stream, and the remedy.
func (s *Sink) noStream() error {
	name := accounts.Label(s.o.Account, s.o.Stream)
	return fmt.Errorf("%w %s here: create it, let an edge export to it, or correct `stream` and `account`", errNoStream, name)
}

// watch returns an error unless another node writes the stream, and this node could take over.
func (s *Sink) watch(ctx context.Context) error {
	var pos Position
	err := s.call(ctx, func(ctx context.Context) (err error) {
		pos, err = s.o.Destination.Peek(ctx)
		return err
	})
	if err := cmp.Or(err, pos.checkStream(s.o.Account, s.o.Stream)); err != nil {
		return err
	}
	age := s.progress.setPosition(&pos)
	leader, exists := s.leader()
	const remedy = "see its status, give all nodes the same `sinks`, and let them share any directory"
	switch {
	case !exists && s.home() != "": // it has just moved
	case !exists && s.awaitsEdge():
	case !exists:
		return s.noStream()
	case leader == "":
		return fmt.Errorf("stream %s is out of service or has no leader: the status says why", s.o.Stream)
	case !pos.exists():
		return fmt.Errorf("node %s leads the stream, but has written no position: %s", leader, remedy)
	case age >= staleAfter:
		return fmt.Errorf("node %s leads the stream, but has not written since %s: %s", leader, pos.Time.UTC().Format(time.RFC3339), remedy)
	}
	return nil
}

// awaitsEdge reports whether the stream has never existed, and an edge is meant to create it.
func (s *Sink) awaitsEdge() bool {
	if !s.isNew() {
		return false
	}
	_, exists := s.leader()
	return !exists && s.o.Planned != nil && s.o.Planned()
}

// isNew reports whether the sink has never had a stream.
func (s *Sink) isNew() bool {
	memo := s.Memo()
	return memo.Identity == "" && memo.Committed.IsZero()
}

// leader returns the other node that leads the stream, or "", and whether the stream exists.
func (s *Sink) leader() (node string, exists bool) {
	if s.o.Cluster != nil {
		return s.o.Cluster.Leader(s.account, s.o.Stream)
	}
	_, online := s.o.Engine.StreamOf(s.account, s.o.Stream)
	_, offline := s.o.Engine.OfflineSpec(s.account, s.o.Stream)
	return "", online || offline
}
