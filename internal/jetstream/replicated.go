package jetstream

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/storage"
	"petiole/storage/replication"
)

// Replicated is this node's replica of a replicated stream. A [replication.Log], and not the
// engine's applier, passes it the entries to apply, and its store uses their Raft indexes as LSNs.
// It never repairs itself: after damage it stops until a snapshot replaces its files.
type Replicated struct {
	env     *replicatedEnv
	id      accounts.StreamID
	member  membership
	current atomic.Pointer[generation]
	// mu is held while the replica's Stream is added to or removed from the set of online streams.
	mu sync.Mutex
	// outdated holds the error if the replica has met data in a format that this version does not
	// know. The replica then stays stopped until the node is upgraded.
	outdated atomic.Pointer[error]
	erasing  atomic.Bool // set if the replica's Raft log, which is being removed, has an unapplied command to erase a message

	salvageLoss atomic.Uint64
	receiving   atomic.Pointer[receiveProgress] // nil unless Receive runs

	lead   atomic.Uint64  // the term between Lead and Follow, or 0; a halted stream has a leader, but no service
	moving lifecycle.Lock // held during CommitMove

	answers *proposal.Answers             // responses to the entry being applied; only Apply uses it
	digest  atomic.Pointer[digestRequest] // the pending request for a hash of the state; see DigestAt
}

var (
	_ replication.Machine = (*Replicated)(nil)
	_ replication.Sizer   = (*Replicated)(nil)
	_ replication.Pauser  = (*Replicated)(nil)
)

// generation is a replica's state in one directory. Installing a snapshot replaces it with a new
// generation in another directory.
type generation struct {
	record *catalog.Record
	stream *Stream               // nil if the files did not open
	index  atomic.Uint64         // the index of the last applied Raft entry, whether or not it had commands
	damage atomic.Pointer[error] // why these files accept no more Raft entries; nil while they are healthy
	time   clock.Follower        // carries the stream's clock across leader changes; only Apply and Lead use it

	suspended atomic.Bool // the file temporarily cannot be opened
}

func (g *generation) err() error {
	if err := g.damage.Load(); err != nil {
		return *err
	}
	return nil
}

// Attach connects the replica to its log, replacing any earlier one. Call it before the log starts
// to apply entries.
func (r *Replicated) Attach(log replication.Log) { r.member.log.Store(&log) }

// Spec describes the stream with the last configuration known here.
func (r *Replicated) Spec() Spec {
	g := r.current.Load()
	spec := Spec{Account: r.id.Account, Config: g.record.Config, UID: [16]byte(g.record.UID), Created: time.Unix(0, g.record.Created).UTC()}
	if g.stream != nil {
		spec.Config = g.stream.Config()
	}
	return spec
}

// Stream returns the current stream, or nil while the replica is damaged.
func (r *Replicated) Stream() *Stream {
	s, _ := r.healthy()
	return s
}

func (r *Replicated) healthy() (*Stream, error) {
	g := r.current.Load()
	if err := g.err(); err != nil {
		return nil, err
	}
	return g.stream, nil
}

// Applied implements [replication.Machine].
func (r *Replicated) Applied() (uint64, error) {
	g := r.current.Load()
	return g.index.Load(), g.err()
}

// Busy implements [replication.Machine]. A full disk does not make the replica busy, because the
// next entry may be one that frees space, such as a purge.
func (r *Replicated) Busy() bool {
	g := r.current.Load()
	return g.err() == nil && (g.suspended.Load() || r.env.checkpointer.Crowded(g.stream.replica.Table()))
}

// Lose implements [replication.Machine].
func (r *Replicated) Lose(tag any, fate replication.Fate) {
	if fate == replication.NotTaken {
		proposal.Lose(tag, proposal.NotTaken)
	} else {
		proposal.Lose(tag, proposal.Unknown)
	}
}

// Lead implements [replication.Machine].
func (r *Replicated) Lead(term uint64) {
	g := r.current.Load()
	r.lead.Store(term)
	if g.err() != nil || r.env.life.Stopping() || g.stream.replica.Move().Halted() {
		return
	}
	order := ordering.NewTerm(r.member.attached(), term, &r.env.kicks)
	r.member.term.Store(order)
	if err := r.serve(g, order, term); err != nil {
		r.fail(g, err)
	}
	g.stream.roles.call()
}

func (r *Replicated) serve(g *generation, order *ordering.Term, term uint64) error {
	s := g.stream
	s.replica.Lock()
	defer s.replica.Unlock()
	if s.stopped || g.err() != nil { // do not serve a damaged replica: damage normally ends the leadership term, but it may have been found before this term began
		return nil
	}
	env := s.env.services
	env.Order, env.Term, env.Leading = order, term, broker.NewBarrier(order.Confirm)
	env.Clock = g.time.Lead(lastReading(s.replica))
	r.member.clock.Store(env.Clock)
	r.recordRecovery(s, order)
	return s.startLocked(&env)
}

// lastReading returns the latest clock reading that is recorded in a replica's state. The caller
// must keep the state from changing during the call.
func lastReading(r *replica.Replica) clock.Reading {
	aged, wall := r.Machine.LastClock()
	if steady, _ := r.Machine.Window(); steady != 0 {
		later := max(steady-int64(r.Steady)-aged, 0)
		aged, wall = aged+later, wall+later
	}
	return clock.Reading{Aged: aged, Wall: wall}
}

// Pause implements [replication.Pauser].
func (r *Replicated) Pause() {
	if s := r.Stream(); s != nil {
		s.setPaused(true)
	}
}

// Resume implements [replication.Pauser].
func (r *Replicated) Resume() {
	if s := r.Stream(); s != nil {
		s.setPaused(false)
	}
}

// Follow implements [replication.Machine].
func (r *Replicated) Follow() {
	r.lead.Store(0)
	r.member.endTerm()
	if s := r.current.Load().stream; s != nil {
		s.Follow()
	}
}

// Dismiss notifies waiting clients that the stream is deleted, and stops serving.
func (r *Replicated) Dismiss() { r.end((*service.Service).DeleteLocked) }

// end ends the leadership term, and closes the service with closeService.
func (r *Replicated) end(closeService func(*service.Service)) {
	r.member.endTerm()
	if s := r.Stream(); s != nil {
		s.endService(closeService)
	}
}

// Saved implements [replication.Machine].
func (r *Replicated) Saved() uint64 {
	if s := r.current.Load().stream; s != nil {
		return uint64(s.replica.Store.Applied())
	}
	return 0
}

// Save implements [replication.Machine].
func (r *Replicated) Save() error {
	s, err := r.healthy()
	if err != nil {
		return err
	}
	return r.env.save(s.replica)
}

// Digest hashes the replica's messages, configuration, consumers and export positions. index is the
// Raft index of the last entry that had commands. Replicas at the same index have the same sum.
func (r *Replicated) Digest() (index uint64, sum [32]byte, err error) {
	g := r.current.Load()
	if err := g.err(); err != nil {
		return 0, sum, err
	}
	at, sum, err := replica.Digest(g.stream.replica)
	return uint64(at), sum, cmp.Or(err, g.err())
}

// fail takes a replica's damaged files out of service and asks for a snapshot to replace them. The
// store may call it with any lock held.
func (r *Replicated) fail(g *generation, cause error) {
	if errors.Is(cause, storage.ErrFailed) {
		r.env.life.Fail(cause)
	}
	if errors.Is(cause, storage.ErrFormat) {
		cause = fmt.Errorf("this node needs an upgrade: %w", cause)
		r.outdated.CompareAndSwap(nil, &cause)
	}
	if !g.damage.CompareAndSwap(nil, &cause) || r.current.Load() != g {
		return
	}
	r.member.endTerm()
	if log := r.member.attached(); log != nil {
		log.Damaged(cause)
	}
	r.env.life.Go(func() {
		if !r.env.life.Stopping() {
			r.logDamage(g)
		}
		r.retire(g)
	})
}

func (r *Replicated) logDamage(g *generation) {
	text := "a stream's replica has stopped and waits for a copy from another node. If none comes, remove the cause and restart this node"
	if errors.Is(g.err(), storage.ErrFormat) {
		text = "a stream's replica has stopped at a command of a newer version. Upgrade this node"
	} else if repair.IsDamage(g.err()) {
		text = "a stream's replica is damaged and waits for a copy from another node. Check the disk. If no intact replica is left, run `hub recover`"
	}
	r.env.log.Error(text, "stream", r.id.String(), "directory", r.env.dir.Stream(storage.GroupID(g.record.Group)), "err", g.err())
}
