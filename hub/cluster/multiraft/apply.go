package multiraft

import (
	"errors"
	"fmt"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/internal/base/retry"
	"petiole/storage/replication"
)

const (
	// maxApply bounds the size ([weight]) of the entries in one Apply call, so that other groups
	// get their turn.
	maxApply = 1 << 20
	// applyThreshold is the total size ([weight]) of committed entries at which a follower applies
	// them without waiting for the next heartbeat.
	applyThreshold = 32 << 10
	// A busy state machine is polled with a delay that doubles from minPause to maxPause.
	minPause, maxPause = time.Millisecond, 32 * time.Millisecond
)

var errJoined = errors.New("the replica is new and has no snapshot yet")

// applier tracks the progress and the role of a replica's state machine.
type applier struct {
	machine   replication.Machine // the state machine; set once, and never changed
	appliable uint64              // the entries up to this index may be applied: they are committed, and synced on this node
	applied   uint64              // the state machine's applied index; may be above appliable after a restart or a snapshot
	damage    error               // why the state machine is unusable and needs a snapshot, or nil
	leading   uint64              // the term in which the state machine acts as leader (from Machine.Lead to Machine.Follow), or 0
	led       uint64              // the term of the last call of Machine.Lead
	working   bool                // a worker goroutine is handling the group, or the group is queued for one
	standby   bool                // the replica must not serve clients yet
	released  uint64              // the commit index at the last heartbeat or tick; a follower may delay applying later entries
	busy      bool                // the last result of Machine.Busy; polled while true
	paused    bool                // waiting for the next poll of Machine.Busy
	pause     retry.Backoff       // the current delay between polls of Machine.Busy; only the worker uses it
	tasks     int                 // the number of background goroutines, apart from the worker, that are using the state machine

	stall stallWatch

	saving    bool
	saveAfter int64 // a failed Machine.Save is not retried before this tick
}

// attach determines the log index at which the state machine m resumes. applied and err are the
// results of its Applied method.
func (g *Group) attach(m replication.Machine, applied uint64, err error) {
	s := &g.store
	g.machine, g.applied = m, s.base.index
	switch {
	case s.base.index == 0:
		g.damage = errJoined
	case err != nil:
		g.setDamage(err)
	case applied > s.last() && s.aloneSinceRecovery():
		// After a recovery, the state machine may have applied more than what remains of its log.
		// So let the log continue from the state machine's index. Once the group has other members,
		// the cause is an interrupted transfer instead.
		s.base, s.floor = entryID{applied, s.hard.term}, applied
		s.before, s.slots = s.base, nil
		s.hard.commit = applied
		g.applied, g.appliable = applied, applied
		g.last, g.commit = applied, applied
		g.saveRestartPoint()
	case applied >= s.floor:
		g.applied = max(applied, s.base.index)
	case applied >= s.before.index:
		g.applied = applied
	default:
		g.setDamage(fmt.Errorf("the state ends at entry %d, but was saved through entry %d", applied, s.floor))
	}
}

// Damaged implements [replication.Log].
func (g *Group) Damaged(cause error) {
	if cause == nil {
		cause = errors.New("the state is damaged")
	}
	g.do(func() { g.setDamage(cause) })
}

// Unavailable implements [replication.Log].
func (g *Group) Unavailable() { g.do(g.suspend) }

// suspend handles a state machine that is temporarily unavailable: the replica stops serving as
// leader, and treats the machine as busy.
func (g *Group) suspend() {
	g.resign()
	g.abandon(replication.Unknown)
	g.busy, g.paused = true, true
	time.AfterFunc(maxPause, func() { g.do(func() { g.paused = false }) })
}

func (g *Group) setDamage(cause error) {
	if g.damage != nil || g.ctx.Err() != nil {
		return
	}
	g.log.Warn("a replica's state is damaged; it fetches a copy from another node", "err", cause)
	g.damage = cause
	g.generation++
	g.resign()
	g.abandon(replication.Unknown)
}

// unable reports whether the state machine cannot serve as leader. That includes one that has
// already stopped serving in the current term, because it never serves twice in one term.
func (g *Group) unable() bool {
	if g.role == raft.StateLeader {
		return g.damage != nil || g.led == g.term && g.serving == 0
	}
	return g.damage != nil || g.fetching
}

// endTask ends a background task. It takes the mutex, and calls event to record the task's result.
func (g *Group) endTask(event func()) {
	g.do(func() {
		g.tasks--
		g.cond.Broadcast()
		event()
	})
}

func (g *Group) schedule() {
	if g.working {
		g.sendRefusals()
	}
	if !g.working && g.nextJob() != nil {
		g.working = true
		g.h.workers.add(g)
	}
}

// nextJob returns the next job for a worker, or nil. Jobs run without the mutex.
func (g *Group) nextJob() func(*Group) {
	entries := !g.paused && len(g.due()) > 0 && !g.defersApply()
	switch {
	case g.answerable(0):
		return (*Group).answerReads
	case g.leading != 0 && g.serving == 0 && !entries:
		return (*Group).follow
	case len(g.dropped) > 0 && g.leading == g.serving:
		return (*Group).returnTags
	case g.received != nil && g.leading == g.serving:
		return (*Group).install
	case g.mustPause():
		return (*Group).pauseMachine
	case g.mayResume():
		return (*Group).resumeMachine
	case g.mayLead():
		return (*Group).beginLead
	case entries || g.busy && !g.paused && g.healthy():
		return (*Group).apply
	}
	return nil
}

// defersApply reports whether committed entries should wait for the next heartbeat. A stream's
// follower serves no reads, so it need not wake a worker for each small entry.
func (g *Group) defersApply() bool {
	follows := g.role == raft.StateFollower && g.lead != 0 && g.leading == 0 && len(g.submitted) == 0
	return follows && !g.id.IsMeta() && len(g.missed.slots) == 0 && g.applied >= g.released &&
		g.store.weight(g.applied, g.appliable) < min(applyThreshold, g.h.o.Budget/16)
}

// work does one job, and reports whether the group has another.
func (g *Group) work() bool {
	job := g.takeJob()
	if job == nil {
		return false
	}
	job(g)
	return g.takeJob() != nil
}

// takeJob takes the mutex and returns the group's next job. If there is none, it records that the
// group no longer has a worker.
func (g *Group) takeJob() func(*Group) {
	g.mu.Lock()
	defer g.mu.Unlock()
	job := g.nextJob()
	g.working, g.stall.inJob = job != nil, 0
	g.cond.Broadcast()
	return job
}

// due returns the committed entries that are not applied yet, or nil if the first of them may not
// be passed to the state machine now.
func (g *Group) due() []slot {
	span := g.store.span(g.applied, g.appliable)
	if len(span) == 0 {
		span = g.missed.span(g.applied, g.missed.last())
	}
	halted := g.raft == nil || g.damage != nil || g.blocked || g.detached()
	if halted || len(span) == 0 || g.fromLaterLeader(span[0].entry) {
		return nil
	}
	return span
}

// detached reports whether the log no longer holds the next entry that the state machine has to
// apply.
func (g *Group) detached() bool { return g.applied < g.store.before.index }

// fromLaterLeader reports whether an entry is from a later term than the one in which the state
// machine acts as leader. Such an entry may be applied only after Machine.Follow.
func (g *Group) fromLaterLeader(e *pb.Entry) bool { return g.leading != 0 && e.GetTerm() > g.leading }

func (g *Group) apply() {
	if g.machine.Busy() {
		pause := g.pause.Next(minPause, maxPause)
		g.do(func() { g.busy, g.paused = true, true })
		time.AfterFunc(pause, func() { g.do(func() { g.paused = false }) })
		return
	}
	g.pause = 0
	entries, count, size, err := g.takeEntries()
	if len(entries) > 0 {
		err = errors.Join(err, g.machine.Apply(entries))
	}
	if errors.Is(err, replication.ErrUnavailable) {
		g.Unavailable()
		return
	}
	if err != nil {
		g.Damaged(err)
		return
	}
	// Ask the state machine again whether it is busy. A busy leader may block the goroutines that
	// propose commands, and then no further entry would arrive to reveal the stall.
	busy := g.machine.Busy()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.busy = busy
	g.applied += uint64(len(entries))
	if g.serving != 0 {
		g.charge(-count, -size)
	}
}

// takeEntries takes the mutex and returns the entries for one Apply call. It also returns the
// number and the total size of this replica's proposals among them.
func (g *Group) takeEntries() (entries []replication.Entry, count int, size int64, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	limit := g.checkRoom()
	span := g.due()
	for _, s := range span {
		if s.sum-span[0].sum > limit || g.fromLaterLeader(s.entry) {
			break
		}
		e := replication.Entry{Index: s.entry.GetIndex(), Backlog: len(g.missed.slots) > 0}
		if e.Commands, err = commands(s.entry); err != nil {
			return entries, count, size, fmt.Errorf("entry %d: %w", e.Index, err)
		}
		b := g.takeBatch(entryID{e.Index, s.entry.GetTerm()})
		e.Tags = b.tags
		entries = append(entries, e)
		count += len(b.tags)
		size += int64(b.size)
	}
	return entries, count, size, nil
}

// mayLead reports whether it is time to call Machine.Lead: this replica is the Raft leader, is not
// handing over its leadership, and has applied an entry of the current term.
func (g *Group) mayLead() bool {
	elected := g.role == raft.StateLeader && g.led != g.term && g.leading == 0
	fit := g.damage == nil && g.successor == 0 && !g.standby
	return elected && fit && g.store.id(g.applied).term == g.term
}

func (g *Group) beginLead() {
	var term uint64
	g.do(func() {
		if g.mayLead() {
			term = g.term
			g.serving, g.led, g.noRoom = term, term, g.lacksRoom()
		}
	})
	if term != 0 {
		g.machine.Lead(term)
		g.do(func() { g.leading = term })
	}
}

func (g *Group) follow() {
	g.machine.Follow()
	g.do(func() { g.leading, g.quiet = 0, false })
}

func (g *Group) returnTags() {
	g.mu.Lock()
	dropped := g.dropped
	g.dropped = nil
	g.mu.Unlock()
	for _, b := range dropped {
		for _, tag := range b.tags {
			if tag != nil {
				g.machine.Lose(tag, b.fate)
			}
		}
	}
}
