package group

// holdTicks is how long a source keeps the entries behind a snapshot for a receiver that takes none.
const holdTicks = 300

// hold keeps the entries in memory that the receivers of snapshots need next, up to twice the
// log's budget. A group that writes more before the receiver continues is slowed down for the next
// transfer, or its receiver would never catch up.
type hold struct {
	transfers    int
	index        uint64 // the entries above it are held
	shipped      uint64 // the index of the last snapshot
	began, until int64  // ticks
	overrun      bool
	took         int64 // the ticks of the last transfer
	pace         int64 // the weight that may be proposed in a tick, or 0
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

// endHold ends a transfer. One that was refused or broke off leaves nothing to hold entries for,
// unless publishers outran it: then the next one needs a pace.
func (g *Group) endHold(shipped bool) {
	h, now := &g.hold, g.h.now.Load()
	if shipped || h.overrun {
		h.took, h.until = now-h.began+1, now+holdTicks
	}
	if h.transfers--; h.transfers == 0 {
		h.pace = 0
	}
}

// unheld lowers an index so that no held entry is at or below it.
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
		h.index, h.overrun = h.shipped, false // the snapshot includes what was written during its transfer
	}
	if h.overrun {
		return index
	}
	return min(index, h.index)
}

// outpaces reports that proposers are ahead of the pace.
func (g *Group) outpaces() bool {
	h := &g.hold
	return h.pace > 0 && g.held() > h.pace*(g.h.now.Load()-h.began+1)
}
