package group

// holdTicks is how long the sender of a snapshot keeps the log entries that follow it for a
// receiver that makes no progress.
const holdTicks = 300

// hold keeps the entries that follow a snapshot in memory for the snapshot's receivers, up to twice
// Options.Budget. If the group writes more than that during a transfer, its proposals are throttled
// during the next transfer. Otherwise the receiver would never catch up.
type hold struct {
	transfers    int
	index        uint64 // the entries above this index are kept in memory
	shipped      uint64 // the index of the last snapshot
	began, until int64  // ticks
	overrun      bool
	took         int64 // the duration of the last transfer, in ticks
	pace         int64 // the bytes of entries that may be proposed per tick; 0: unlimited
}

func (g *Group) holding() bool { return g.hold.transfers > 0 || g.h.now.Load() < g.hold.until }

func (g *Group) held() int64 { return g.store.weight(g.hold.index, g.store.last()) }

func (g *Group) beginHold() {
	h := &g.hold
	if !g.holding() || h.overrun {
		if h.pace = 0; g.holding() && h.took > 0 {
			h.pace = max(g.h.o.Budget/h.took, 1)
			g.log.Warn("publishers are slowed down until a replica has its snapshot; they outran the last one", "bytes_per_second", 10*h.pace)
		}
		h.index, h.began, h.overrun, h.took = g.applied, g.h.now.Load(), false, 0
	}
	h.transfers++
}

// endHold ends a snapshot transfer. After a refused or aborted transfer, no entries need to be kept
// for the receiver. But if more was written during it than could be kept, its duration is
// remembered to throttle proposals during the next one.
func (g *Group) endHold(shipped bool) {
	h, now := &g.hold, g.h.now.Load()
	if shipped || h.overrun {
		h.took, h.until = now-h.began+1, now+holdTicks
	}
	if h.transfers--; h.transfers == 0 {
		h.pace = 0
	}
}

// unheld lowers a compaction index so that the entries that a snapshot's receiver still needs are
// kept.
func (g *Group) unheld(index uint64) uint64 {
	h := &g.hold
	if h.transfers == 0 && g.everywhere > h.index {
		h.index, h.overrun = g.everywhere, false
		if g.holding() && h.index < index { // a receiver is catching up
			h.until = g.h.now.Load() + holdTicks
		}
	}
	if !g.holding() {
		return index
	}
	h.overrun = h.overrun || g.held() > 2*g.h.o.Budget
	if h.overrun && h.shipped > h.index && h.shipped >= g.store.before.index {
		h.index, h.overrun = h.shipped, false // keep only the entries after the snapshot, which already includes what was written during its transfer
	}
	if h.overrun {
		return index
	}
	return min(index, h.index)
}

// outpaces reports whether the proposers have exceeded the throttled rate.
func (g *Group) outpaces() bool {
	h := &g.hold
	return h.pace > 0 && g.held() > h.pace*(g.h.now.Load()-h.began+1)
}
