package multiraft

import (
	"errors"
	"math"

	"petiole/internal/base/retry"
	"petiole/storage"
)

const (
	// trimTicks is the number of ticks between two passes that trim the shared log, while the log
	// is short.
	trimTicks = 20
	// saveTicks is the number of ticks before a failed Machine.Save is retried.
	saveTicks = 10
)

// round is one pass over all replicas that trims the shared log. It tries to free the part of the
// log below the LSN in its field cut.
type round struct {
	cut     storage.LSN // state machines are asked to save their state if they still depend on entries below this LSN
	force   storage.LSN // entries below this LSN that are still needed are copied to the log's end, without waiting for their state machine to save
	stamp   int64       // saved entries whose slot.stamp is below this leave the memory
	pin     storage.LSN // the oldest record that is still needed
	carried int64       // the total size of the still needed entries that were copied to the log's end
	refused int         // the size of the largest entry that could not be copied to the log's end for lack of space
}

func (h *Host) trimLoop() {
	var removing bool // the archive has more obsolete files
	for n := 1; retry.Sleep(h.ctx, tickInterval) && h.trimming.acquire(h.ctx); n++ {
		// The log may exceed Options.Budget by twice the size of the entries that earlier passes
		// have copied to its end because they are still needed. Otherwise each pass would copy
		// those entries again.
		r := round{
			cut:   h.wal.Horizon(h.o.Budget/2 + 2*h.carried),
			force: h.wal.Horizon(h.o.Budget + 2*h.carried),
			stamp: h.stamp.Load() - h.o.Budget/2,
		}
		if h.full() {
			r.cut = h.wal.Horizon(2 * h.carried)
		}
		if r.cut > h.wal.Oldest() || n%trimTicks == 0 || removing {
			var err error
			removing, err = h.retain(r)
			if err = errors.Join(err, h.trim(r)); err != nil && n%(30*trimTicks) == 0 {
				h.o.Log.Warn("cannot trim the cluster's log; check the file system", "err", err)
			}
		}
		h.trimming.release()
	}
}

// trim makes one pass over all replicas to trim the shared log. The caller holds the lock
// h.trimming.
func (h *Host) trim(r round) error {
	r.pin = r.cut
	h.mu.RLock()
	for _, e := range h.edits {
		r.pin = min(r.pin, e.pin)
	}
	h.mu.RUnlock()
	for _, g := range h.all() {
		g.advanceRestartPoint()
		g.drive(func() { g.release(&r) })
	}
	h.carried = r.carried
	h.flush()
	if r.refused > 0 {
		_ = h.wal.Grow(r.refused) // make space so that the next pass can copy the entry that did not fit; the error is ignored, because on a full disk the entry just stays in its old segment
	}
	if r.pin <= h.wal.Oldest() {
		return nil
	}
	if err := h.wal.Commit(); err != nil { // sync the new restart points and the copied entries before old segments are freed
		return err
	}
	defer h.forgetEnded()
	return h.wal.Trim(r.pin)
}

func (h *Host) forgetEnded() {
	oldest := h.wal.Oldest()
	h.mu.Lock()
	defer h.mu.Unlock()
	for number, end := range h.ended {
		if end < oldest {
			h.wal.ForgetLast(number)
			delete(h.ended, number)
		}
	}
}

// advanceRestartPoint takes the mutex and moves the start of the replica's replay past the entries
// that the state machine has saved.
func (g *Group) advanceRestartPoint() {
	g.mu.Lock()
	generation, movable := g.generation, g.healthy() && g.applied > g.store.base.index
	if movable {
		g.tasks++
	}
	g.mu.Unlock()
	if !movable {
		return
	}
	saved := g.machine.Saved()
	g.drive(func() {
		g.tasks--
		g.cond.Broadcast()
		if !g.healthy() || generation != g.generation {
			return
		}
		s, p := &g.store, g.store.restartPoint
		for _, e := range s.span(p.base.index, min(g.applied, g.appliable, s.hard.commit)) {
			index := e.entry.GetIndex()
			if hasCommands(e.entry) {
				if index > saved {
					break
				}
				p.floor = index
			}
			p.base = s.id(index)
		}
		if p.base != s.base {
			p.conf = g.confsFrom(p.base.index)[0].conf
			_ = g.writeRestartPoint(p) // the error is ignored: if the log has no space, the previous restart point stays valid
		}
	})
}

func (g *Group) healthy() bool { return g.raft != nil && g.damage == nil && g.received == nil }

// release copies the records that the replica still needs to the log's end, if they lie in the part
// of the log that this trimming pass frees. If it cannot copy them, it keeps that part from being
// freed.
func (g *Group) release(r *round) {
	s := &g.store
	g.forget(r.stamp)
	if g.restartLSN < r.cut {
		g.saveRestartPoint()
	}
	oldest := g.oldest()
	if oldest < r.cut && !g.retired {
		savable := g.healthy() && min(g.applied, g.appliable) > s.base.index
		if savable {
			g.save()
		}
		if !savable || g.saveAfter != 0 || oldest < r.force {
			if g.copyEntries(r.cut) != nil {
				r.refused = max(r.refused, g.refused)
			}
			oldest = g.oldest()
		}
	}
	r.pin = min(r.pin, oldest, g.restartLSN)
	r.carried += s.weight(s.base.index, g.copied)
}

// oldest returns the lowest LSN of the entries that a restart would replay.
func (g *Group) oldest() storage.LSN {
	lsn := storage.LSN(math.MaxUint64)
	for _, e := range g.store.span(g.store.base.index, g.store.last()) {
		lsn = min(lsn, e.lsn)
	}
	return lsn
}

// forget frees the memory of entries that the state machine has saved, if all members have them or
// if they are older than stamp.
func (g *Group) forget(stamp int64) {
	if g.machine == nil && g.lost == "" { // the replica may have to archive them when it starts
		return
	}
	index := g.untailed(g.unheld(g.store.base.index))
	if g.raft != nil {
		index = min(index, g.applied)
	}
	g.store.compact(index, stamp)
	g.store.compact(min(index, g.everywhere), math.MaxInt64)
}

// copyEntries copies entries to the end of the shared log: each entry that a restart would replay
// and whose record has an LSN less than the argument below.
func (g *Group) copyEntries(below storage.LSN) error {
	span := g.store.span(g.store.base.index, g.store.last())
	for i, e := range span {
		if e.lsn >= below {
			continue
		}
		if err := g.writeEntry(kindCopy, g.store.hard, e.entry); err != nil {
			return err
		}
		span[i].lsn, g.copied = g.lastLSN, max(g.copied, e.entry.GetIndex())
	}
	return nil
}

// save makes the state machine save its state in the background.
func (g *Group) save() {
	if g.saving || g.h.now.Load() < g.saveAfter {
		return
	}
	g.saving = true
	g.tasks++
	go func() {
		var err error
		if g.h.saves.acquire(g.ctx) {
			err = g.machine.Save()
			g.h.saves.release()
		}
		g.endTask(func() {
			if err != nil && g.saveAfter == 0 && g.raft != nil {
				g.log.Warn("a replica cannot save its state; the log keeps its entries meanwhile", "err", err)
			}
			g.saving, g.saveAfter = false, 0
			if err != nil {
				g.saveAfter = g.h.now.Load() + saveTicks
			}
		})
	}()
}
