package multiraft

import (
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"

	"petiole/storage/replication"
)

const (
	// maxBatch bounds the bytes of commands in one entry. A larger command gets an entry of its
	// own.
	maxBatch = 256 << 10
	// pipeline is the number of uncommitted entries from which on a new batch of commands is held
	// back until it is full. That costs little time, because the batch would have to wait for the
	// running syncs anyway.
	pipeline = 2
	// orphanTicks is how long a former leader waits to learn the outcome of its proposals.
	orphanTicks = 50
)

// proposer tracks each proposal from Propose until the state machine learns that it was applied or
// lost.
type proposer struct {
	serving   uint64  // the term in which proposals are accepted, or 0
	batches   []batch // the batches of commands that are not submitted to raft yet; new commands go into the last one
	kicked    bool    // the last batch need not fill up; it is submitted once fewer than pipeline entries are uncommitted
	owed      int     // how many batches must still be submitted to raft before the leadership is handed over
	quiet     bool    // the state machine has stopped proposing, because the leadership is being handed over
	submitted []batch // the batches that were submitted to raft and are not applied yet
	dropped   []batch // batches that have failed, and have yet to be reported through Machine.Lose
	lastCount int     // the number of commands in the previous batch
	noRoom    bool
	resigned  int64 // the tick at which this replica stopped serving as leader

	// These fields count the proposals of the current term: how many were accepted, and the number
	// and size of those that are not applied yet.
	taken   uint64
	backlog atomic.Uint64
	bytes   int64
}

// batch holds the commands of one entry.
type batch struct {
	data *[]byte // the encoded commands; nil once raft has copied them
	size int
	tags []any
	id   entryID
	fate replication.Fate
}

var buffers = sync.Pool{New: func() any { return new([]byte) }}

// Propose implements [replication.Log].
func (g *Group) Propose(term uint64, class replication.Class, tag any, parts ...[]byte) error {
	size := 0
	for _, p := range parts {
		size += len(p)
	}
	if size > MaxCommand {
		return fmt.Errorf("a command of %d bytes exceeds the limit of %d", size, MaxCommand)
	}
	for {
		if taken, err := g.offer(term, class, tag, size, parts); taken || err != nil {
			return err
		}
		g.h.Kick()
		if g.await(g.ctx, func() bool { return g.serving != term || !g.throttled() || g.refuses(class) }) != nil {
			return replication.ErrNotLeader
		}
	}
}

// offer takes the mutex and adds a command to the last batch, unless the proposer has to wait.
func (g *Group) offer(term uint64, class replication.Class, tag any, size int, parts [][]byte) (bool, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case term == 0 || g.serving != term:
		return false, replication.ErrNotLeader
	case g.refuses(class):
		return false, replication.ErrNoRoom
	case class != replication.Lazy && g.throttled():
		return false, nil
	}
	if n := len(g.batches); n == 0 || g.batches[n-1].size+size > maxBatch {
		next := batch{data: buffers.Get().(*[]byte), tags: make([]any, 0, g.lastCount)}
		g.batches = append(g.batches, next)
		g.h.kicks.add(g)
	}
	b := &g.batches[len(g.batches)-1]
	data := binary.AppendUvarint((*b.data)[:b.size], uint64(size))
	for _, p := range parts {
		data = append(data, p...)
	}
	g.charge(1, int64(len(data)-b.size))
	*b.data = data
	b.size = len(data)
	b.tags = append(b.tags, tag)
	g.taken++
	return true, nil
}

func (g *Group) refuses(class replication.Class) bool { return g.noRoom && class == replication.Normal }

// throttled reports whether proposers must wait because too many proposed bytes are not applied
// yet. Each group has a small allowance beyond the node-wide limit, so that a stuck group does not
// stop the others.
func (g *Group) throttled() bool {
	return g.bytes > g.h.o.Budget/2048 && g.h.proposed.Load() > g.h.o.Budget/16 || g.outpaces()
}

// charge adds count and bytes to the number and the size of the proposals that are not applied yet.
func (g *Group) charge(count int, bytes int64) {
	g.backlog.Add(uint64(count))
	g.bytes += bytes
	g.h.proposed.Add(bytes)
}

// Kick implements [replication.Log].
func (g *Group) Kick() {
	if g.backlog.Load() > 0 {
		g.do(g.kick)
	}
}

// Kick starts replicating the proposals of all groups.
func (h *Host) Kick() {
	groups := h.kicks.take(make([]*Group, 0, 8))
	for _, g := range groups {
		g.drive(g.kick)
	}
	if len(groups) > 0 {
		h.flush()
	}
}

func (g *Group) kick() { g.kicked = len(g.batches) > 0 }

// submit proposes the oldest batch to raft, if it is time to. Batches that were begun during a
// hand-over of the leadership are held back, and are submitted only if the hand-over fails.
func (g *Group) submit() bool {
	due := len(g.batches) > 1 || g.kicked && g.last-g.commit < pipeline
	heldBack := !due || g.successor != 0
	if g.owed == 0 && heldBack {
		return false
	}
	if g.raft.Propose(*g.batches[0].data) != nil {
		return false
	}
	b := g.batches[0]
	if cap(*b.data) <= 2*maxMessage {
		buffers.Put(b.data)
	}
	b.data, b.id = nil, entryID{g.last + 1, g.term}
	g.batches = drop(g.batches, 1)
	g.submitted = append(g.submitted, b)
	g.lastCount = len(b.tags)
	g.kicked = g.kicked && len(g.batches) > 0
	g.owed = max(g.owed-1, 0)
	return true
}

// Commit implements [replication.Log]. It returns ErrNotLeader if the leadership has ended.
func (g *Group) Commit() error {
	var term, taken uint64
	g.do(func() {
		term, taken = g.serving, g.taken
		g.kick()
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	for term != 0 && g.serving == term {
		if g.taken-g.backlog.Load() >= taken {
			return nil
		}
		g.cond.Wait()
	}
	return replication.ErrNotLeader
}

// Backlog implements [replication.Log]. It counts only the current term.
func (g *Group) Backlog() uint64 { return g.backlog.Load() }

// resign makes the replica stop accepting proposals. Batches that were already submitted to raft
// keep waiting for their outcome.
func (g *Group) resign() {
	if g.serving != 0 {
		g.serving, g.resigned = 0, g.h.now.Load()
	}
	g.dropped = append(g.dropped, g.batches...) // raft has never seen these batches, so they are reported as replication.NotTaken
	g.batches, g.kicked, g.owed = nil, false, 0
	g.charge(-int(g.backlog.Load()), -g.bytes)
	g.refuseReads()
	g.cond.Broadcast()
}

// takeBatch removes and returns the batch of a committed entry, if this replica proposed that
// entry. All submitted batches have the same term, so a committed entry of a later term proves that
// the remaining ones will never commit.
func (g *Group) takeBatch(id entryID) (b batch) {
	switch {
	case len(g.submitted) == 0:
	case g.submitted[0].id == id:
		b = g.submitted[0]
		g.submitted = drop(g.submitted, 1)
	case g.submitted[0].id.term < id.term:
		g.abandon(replication.NotTaken)
	}
	return b
}

// abandon fails the batches that were submitted to raft. fate tells their proposers whether the
// commands may still commit.
func (g *Group) abandon(fate replication.Fate) {
	for _, b := range g.submitted {
		b.fate = fate
		g.dropped = append(g.dropped, b)
	}
	g.submitted = nil
}
