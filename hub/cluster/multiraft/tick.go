package multiraft

import (
	"maps"
	"time"

	"go.etcd.io/raft/v3"

	"petiole/storage"
	"petiole/storage/replication"
)

// Timeouts count ticks instead of wall time, so a node that was paused does not consider the other
// nodes dead.
const (
	tickInterval  = 100 * time.Millisecond
	missTicks     = 4  // a node counts as down after it has been silent for more than this many ticks
	idleBeatTicks = 5  // the ticks between heartbeats of an idle group; the node as a whole sends one at each tickInterval
	electionTicks = 10 // raft campaigns after a random timeout between this and twice this many ticks without a leader
	slowTicks     = 10 // a sync that takes more than this many ticks marks the node as slow
	slowMemory    = 50 // how many ticks a node counts as slow after a slow sync
)

func (h *Host) tickLoop() {
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	var disk diskWatch
	var load loadWatch
	for {
		var due time.Time
		select {
		case <-h.ctx.Done():
			return
		case due = <-ticker.C:
		}
		h.peers.setCondition(nodeOverloaded, load.overloaded(due, time.Now()))
		h.Kick() // submit the lazy proposals, which do not start a sync themselves
		h.peers.beat()
		stretched := h.peers.anyOverloaded()
		if load.tickDue(time.Now(), stretched) {
			h.tick(&disk, stretched)
		}
		h.flush()
	}
}

func (h *Host) tick(disk *diskWatch, stretched bool) {
	now := h.now.Add(1)
	h.peers.setCondition(nodeSlow, disk.slow(now, h.wal.Durable(), h.wal.Appended()))
	h.peers.setCondition(nodeFull, h.full())
	for _, p := range h.peers.all() {
		p.silence.Add(1)
		p.unmoved.Add(1)
	}
	h.workers.tick()
	for _, g := range h.all() {
		if !g.idleTick(now, stretched) {
			g.drive(func() { g.tick(now) })
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.early, func(_ ID, v earlyVote) bool { return now-v.tick > electionTicks })
}

func (h *Host) full() bool { return h.logFull.Load() || h.o.Full != nil && h.o.Full() }

// diskWatch detects slow syncs.
type diskWatch struct {
	durable         storage.LSN
	progress, until int64 // ticks: when the log last made progress, and until when the disk counts as slow
}

func (w *diskWatch) slow(now int64, durable, appended storage.LSN) bool {
	if durable != w.durable || durable == appended {
		w.durable, w.progress = durable, now
	} else if now-w.progress > slowTicks {
		w.until = now + slowMemory
	}
	return now < w.until
}

// idleTick takes the mutex and updates the tick counters. It reports whether the group is idle, so
// that the full tick can be skipped. A leader sends a heartbeat at each stretched tick.
func (g *Group) idleTick(now int64, stretched bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cond.Broadcast()
	g.tickStall()
	g.tickCatchUp(now)
	g.tickRoom()
	hasWork := g.restartPointDue || g.applied < g.appliable
	hasRequests := len(g.batches)+len(g.submitted)+len(g.reads) > 0
	switch {
	case hasWork || hasRequests || g.unable() || g.outOfRoom():
		return false
	case g.role != raft.StateLeader:
		return g.lead != 0 && !g.leaderMissed(now)
	case stretched || (uint64(now)+uint64(g.number))%idleBeatTicks == 0 || g.marks[0] != g.last:
		return false
	case g.successor != 0 || g.doubted || g.noRoom || g.refusing > 0:
		return false
	case g.reluctance() != willing || g.view.Load().changing:
		return false
	}
	present := 1
	for _, m := range g.others {
		if g.current(m) && m.reluctance() == willing && now-m.heard <= idleBeatTicks {
			present++
		} else if !m.peer.missed() {
			return false
		}
	}
	return 2*present > len(g.others)+1
}

func (g *Group) tick(now int64) {
	if g.restartPointDue {
		g.saveRestartPoint()
	}
	if g.raft == nil {
		return
	}
	if g.serving == 0 && now-g.resigned > orphanTicks {
		g.abandon(replication.Unknown)
	}
	g.released = g.commit
	g.tickSnapshots()
	if g.role != raft.StateLeader {
		g.tickElection(now)
		return
	}
	g.doubted = false
	g.tickMembers(now)
	g.tickHandOver(now)
	g.raft.Tick()
}
