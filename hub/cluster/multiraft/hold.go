package multiraft

// holdTicks is how long the sender of a snapshot keeps the log entries that follow it for a
// receiver that makes no progress.
const holdTicks = 300

// hold keeps the log entries that follow a snapshot in memory, because the snapshot's receivers
// need them to catch up. It keeps up to twice Options.Budget. If the group writes more than that
// during a snapshot transfer, its proposals are throttled during the next transfer. Otherwise the
// receiver would never catch up.
type hold struct {
	transfers    int
	index        uint64 // the entries above this index are kept in memory
	shipped      uint64 // the log index of the last snapshot that was sent
	began, until int64  // the tick at which the last snapshot transfer began, and the tick until which the entries are kept after it
	overrun      bool
	took         int64 // the duration of the last snapshot transfer, in ticks
	pace         int64 // the bytes of entries that may be proposed per tick; 0: unlimited
}

func (g *Group) holding() bool { return g.hold.transfers > 0 || g.h.now.Load() < g.hold.until }

func (g *Group) held() int64 { return g.store.weight(g.hold.index, g.store.last()) }

func (g *Group) beginHold() {
	h := &g.hold
	if !g.holding() || h.overrun {
		h.pace = 0
		if g.holding() && h.took > 0 {
			h.pace = max(g.h.o.Budget/h.took, 1)
			g.log.Warn("publishers are slowed down until a replica has its snapshot; they outran the last one", "bytes_per_second", 10*h.pace)
		}
		h.index, h.began = g.applied, g.h.now.Load()
		h.overrun, h.took = false, 0
	}
	h.transfers++
}

// endHold is called when a snapshot transfer ends. After a refused or aborted transfer, no entries
// need to be kept for the receiver. But if the group wrote more during the transfer than could be
// kept, the transfer's duration is remembered, to throttle proposals during the next one.
func (g *Group) endHold(shipped bool) {
	h, now := &g.hold, g.h.now.Load()
	if shipped || h.overrun {
		h.took, h.until = now-h.began+1, now+holdTicks
	}
	h.transfers--
	if h.transfers == 0 {
		h.pace = 0
	}
}

// unheld returns the index up to which entries may be dropped from memory. That is the given index,
// or a lower one if the receiver of a snapshot still needs some of those entries.
func (g *Group) unheld(index uint64) uint64 {
	h := &g.hold
	if h.transfers == 0 && g.everywhere > h.index {
		h.index, h.overrun = g.everywhere, false
		if g.holding() && h.index < index { // the receiver of a snapshot is still catching up, and needs some of these entries
			h.until = g.h.now.Load() + holdTicks
		}
	}
	if !g.holding() {
		return index
	}
	h.overrun = h.overrun || g.held() > 2*g.h.o.Budget
	if h.overrun && h.shipped > h.index && h.shipped >= g.store.before.index {
		h.index, h.overrun = h.shipped, false // too many entries are kept, so keep only those after the sent snapshot; it already includes what was written during its transfer
	}
	if h.overrun {
		return index
	}
	return min(index, h.index)
}

// outpaces reports whether proposals have exceeded the rate that is allowed during a snapshot
// transfer.
func (g *Group) outpaces() bool {
	h := &g.hold
	return h.pace > 0 && g.held() > h.pace*(g.h.now.Load()-h.began+1)
}
