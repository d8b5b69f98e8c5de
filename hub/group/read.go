package group

import (
	"slices"

	"go.etcd.io/raft/v3"

	"petiole/storage/replication"
)

// reader queues reads. One round of beats confirms all that waited when it began.
type reader struct {
	reads   []read
	decided int    // so many of the first have an index or an error
	asked   int    // so many behind those are in the running round
	round   uint64 // its number
}

type read struct {
	done  func(error)
	index uint64
	err   error
}

// Read implements [replication.Log]. A worker calls done, between its calls of the machine.
func (g *Group) Read(done func(error)) {
	g.do(func() {
		if g.reads = append(g.reads, read{done: done}); g.serving == 0 {
			g.refuseReads()
		}
	})
}

// confirmReads begins a round if one is needed and none is running.
func (g *Group) confirmReads() bool {
	if g.asked > 0 || g.decided == len(g.reads) {
		return false
	}
	g.asked = len(g.reads) - g.decided
	g.round++
	g.raft.ReadIndex(appendUints(nil, g.round))
	return true
}

// confirmed ends a round, unless it was given up.
func (g *Group) confirmed(s raft.ReadState) {
	if d := (decoder{b: s.RequestCtx}); d.uint() != g.round {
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

func (g *Group) answerable(i int) bool { return i < g.decided && g.reads[i].index <= g.applied }

// takeReads removes the reads that can be answered.
func (g *Group) takeReads() []read {
	n := 0
	for g.answerable(n) {
		n++
	}
	reads := slices.Clone(g.reads[:n])
	g.reads, g.decided = drop(g.reads, n), g.decided-n
	return reads
}
