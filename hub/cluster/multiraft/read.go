package multiraft

import (
	"slices"

	"go.etcd.io/raft/v3"

	"petiole/internal/base/varint"
	"petiole/storage/replication"
)

// reader queues linearizable reads. One round of heartbeats confirms all reads that were queued
// when it began.
type reader struct {
	reads   []read
	decided int    // how many reads at the front of the queue already have their read index or an error
	asked   int    // how many further reads, after those counted in decided, wait for the running round of heartbeats
	round   uint64 // the number of the running round of heartbeats
	// answering is true while a goroutine is calling the callbacks of finished reads. Later reads
	// wait for that goroutine, so that the callbacks run in the order of the reads.
	answering bool
}

type read struct {
	done  func(error)
	index uint64
	err   error
}

// Read implements [replication.Log]. A worker calls done between two calls of the state machine. If
// the read is refused, done is called without waiting for the machine.
func (g *Group) Read(done func(error)) {
	g.do(func() {
		g.reads = append(g.reads, read{done: done})
		if g.serving == 0 {
			g.refuseReads()
		}
	})
}

// confirmReads begins a round of heartbeats that confirms the leadership for waiting reads, unless
// one is running.
func (g *Group) confirmReads() bool {
	if g.asked > 0 || g.decided == len(g.reads) {
		return false
	}
	g.asked = len(g.reads) - g.decided
	g.round++
	g.raft.ReadIndex(appendUints(nil, g.round))
	return true
}

// confirmed records the read index that a round of heartbeats has confirmed, unless that round was
// abandoned.
func (g *Group) confirmed(s raft.ReadState) {
	if d := varint.NewReader(s.RequestCtx); d.Uint() != g.round {
		return
	}
	for ; g.asked > 0; g.asked-- {
		g.reads[g.decided].index = s.Index
		g.decided++
	}
}

func (g *Group) refuseReads() {
	for i := len(g.reads) - 1; i >= 0 && g.reads[i].err == nil; i-- {
		g.reads[i].index, g.reads[i].err = 0, replication.ErrNotLeader
	}
	g.decided, g.asked = len(g.reads), 0
}

func (g *Group) answerable(i int) bool {
	return !g.answering && i < g.decided && g.reads[i].index <= g.applied
}

func (g *Group) readRefused(i int) bool { return g.answerable(i) && g.reads[i].err != nil }

// takeReads removes and returns the reads at the front of the queue for which due returns true. If
// it returns any, the caller must reset g.answering after their callbacks.
func (g *Group) takeReads(due func(i int) bool) []read {
	n := 0
	for due(n) {
		n++
	}
	reads := slices.Clone(g.reads[:n])
	g.reads = drop(g.reads, n)
	g.decided -= n
	g.answering = g.answering || n > 0
	return reads
}

// answerReads calls the callbacks of the reads that can be answered. It runs on a worker.
func (g *Group) answerReads() {
	if reads := g.takeAnswerable(); len(reads) > 0 {
		answer(reads)
		g.mu.Lock()
		defer g.mu.Unlock()
		g.answering = false
	}
}

// takeAnswerable takes the mutex and removes the reads that can be answered.
func (g *Group) takeAnswerable() []read {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.takeReads(g.answerable)
}

// sendRefusals fails the refused reads on a separate goroutine, because the group's worker may be
// blocked in a call to the state machine.
func (g *Group) sendRefusals() {
	if !g.readRefused(0) {
		return
	}
	reads := g.takeReads(g.readRefused)
	g.tasks++
	go func() {
		answer(reads)
		g.endTask(func() { g.answering = false })
	}()
}

func answer(reads []read) {
	for _, r := range reads {
		r.done(r.err)
	}
}
