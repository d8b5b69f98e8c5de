// Package deliver takes the messages of a stream to subscribers, sessions and retained messages. It serves a
// hub's `deliver`, and that of an edge's imports.
//
// A deliverer runs at its stream's leader. It reads a batch through a durable consumer, publishes each message with a
// [broker.Confirmation], and moves the consumer when the confirmations are complete. After a crash it repeats the batch, and the
// sessions' queue ignores what it has.
//
//	set.go        starts and stops the deliverers of a node
//	start.go      decides where a new one begins
//	restore.go    delivers a new import's retained values
//	fill.go       stores a hub's earlier retained values
//	absence.go    skips what another computer has delivered
//	deliverer.go  follows the stream, and counts what it loses
//	room.go       waits for slow subscribers
//	bridged.go    waits for the correction of a bridge
//	findings.go reports the messages that patterns miss for a longer prefix
//	batch.go      publishes, and tries again
//	unreceived.go reports the commands that no receiver takes
//	latecomers.go reports those that a device misses at a new computer
//	queued.go     dates the commands that a replaced computer leaves in its sessions
//	message.go    turns a stored message into a publication
//	status.go     describes them
package deliver

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// Options are the parts of a node that its deliverers use. All are required.
type Options struct {
	Broker *broker.Server
	Engine *jetstream.Engine
	Now    func() time.Time // the engine's clock
	// Retained returns nil if MQTT is off.
	Retained func() RetainedReader
	// RecordEvent records a loss or a repeat. It returns when that is durable, if the disk allows.
	RecordEvent func(health.Condition)
	Log         *slog.Logger
}

// Spec describes one deliverer. Its functions may run on any goroutine.
type Spec struct {
	Stream   accounts.StreamID
	Subjects []string // select stored messages
	Prefix   string   // is removed from the subjects that have it
	// Queues gives at least QoS 1 also to the messages for which FromHub holds. Exported messages always get that, so
	// that they wait for absent sessions. A command at QoS 0 must not run hours late.
	Queues bool
	// Edge is this edge's name at its hub if the stream is an import, and empty at a hub.
	Edge string

	// Check returns why a stream with that configuration must not be delivered now, or nil.
	Check func(*api.StreamConfig) error
	// Mismatch returns why Subjects seem to be a mistake, given a stored subject that they miss, or nil. The deliverer then
	// passes no message until one matches. It may be nil.
	Mismatch func(missed string) error
	// CheckBridges returns why bridges would miss the messages on these subjects, or nil. It is nil if no bridge is
	// meant to get the stream's messages.
	CheckBridges func(subjects []string) error
	// Findings find the messages that a mistake in the patterns leaves out.
	Findings []Finder
	// FromHub reports whether a stream with that configuration copies one of a site's head office. It may be nil.
	FromHub func(*api.StreamConfig) bool
	// Denies reports whether the sender may not reach a subject. It may be nil.
	Denies func(subj []byte) bool
	// OnlyHere reports whether an import's stored subject is meant for this edge alone. It may be nil.
	OnlyHere func(subj string) bool
	// Confine returns the header with a mark if the sender may not use its Response Topic.
	Confine func(header []byte) []byte
	// Misdated reports whether the age of a message from that edge cannot be trusted. It is nil at an edge, because
	// only the hub compares clocks.
	Misdated func(edge string, stamped time.Time) bool
	// AskNodes returns the result of [Set.Answer] at the other nodes. It is nil at an edge.
	AskNodes func(context.Context, *Query) ([]Answer, error)
	// MayBeElsewhere says that other nodes may have the stream.
	MayBeElsewhere bool
}

func (s *Spec) isImport() bool { return s.Edge != "" }

// Set runs the deliverers of a node.
type Set struct {
	o       Options
	began   time.Time
	starts  *starts
	running sync.WaitGroup

	mu     sync.Mutex
	active []*deliverer                        // in the order of their specs; replaced, never modified
	ended  map[accounts.StreamID]chan struct{} // is closed when the stream's latest deliverer has returned
	closed bool
}

// NewSet returns a set without deliverers.
func NewSet(o Options) *Set {
	return &Set{
		o:      o,
		began:  time.Now(),
		starts: &starts{meta: o.Engine.Meta()},
		ended:  map[accounts.StreamID]chan struct{}{},
	}
}

// Apply makes the deliverers those of specs, from their next batches on. Calls must not overlap.
func (s *Set) Apply(specs []Spec) {
	if err := s.starts.keep(specs, s.o.Engine); err != nil {
		s.o.Log.Warn("the start of `deliver` is not saved yet", "err", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return
	}
	unwanted := map[accounts.StreamID]*deliverer{}
	for _, d := range s.active {
		unwanted[d.id] = d
	}
	s.active = nil
	for _, spec := range specs {
		d := unwanted[spec.Stream]
		if d == nil {
			d = s.startLocked(&spec)
		}
		delete(unwanted, spec.Stream)
		d.spec.Store(&spec)
		d.wake.Wake()
		s.active = append(s.active, d)
	}
	for _, d := range unwanted {
		d.stop()
	}
}

// maxFillWait bounds [Set.AwaitFill] and [Set.Retry].
const maxFillWait = time.Second

// AwaitFill gives new deliverers a moment to fill the earlier retained values. So unless their streams are large, a
// client that subscribes right after a reload gets those.
func (s *Set) AwaitFill() {
	timeout := time.After(maxFillWait)
	for _, d := range s.list() {
		select {
		case <-d.begun:
		case <-timeout:
			return
		}
	}
}

// Retry lets failing deliverers try again at once, so that a reload does not report the mistake that it has corrected.
func (s *Set) Retry() {
	timeout := time.After(maxFillWait)
	for _, d := range s.list() {
		if d.failing.get().cause == "" {
			continue
		}
		retried := make(chan struct{})
		select {
		case d.retries <- retried:
		case <-timeout:
			return
		}
		select {
		case <-retried:
		case <-timeout:
			return
		}
	}
}

func (s *Set) startLocked(spec *Spec) *deliverer {
	ctx, stop := context.WithCancel(context.Background())
	d := &deliverer{
		set:     s,
		id:      spec.Stream,
		stop:    stop,
		wake:    lifecycle.NewSignal(),
		begun:   make(chan struct{}),
		retries: make(chan chan struct{}),
	}
	d.spec.Store(spec)
	previous := s.ended[d.id]
	ended := make(chan struct{})
	s.ended[d.id] = ended
	s.running.Go(func() {
		defer close(ended)
		if previous != nil {
			<-previous
		}
		d.run(ctx)
	})
	return d
}

func (s *Set) list() []*deliverer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.active
}

func (s *Set) find(id accounts.StreamID) *deliverer {
	for _, d := range s.list() {
		if d.id == id {
			return d
		}
	}
	return nil
}

// Close stops the deliverers. Each finishes the messages under way, so that a clean stop repeats none.
func (s *Set) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	for _, d := range s.list() {
		d.stop()
	}
	s.running.Wait()
}
