package jetstream

import (
	"cmp"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/space"
)

// housekeeper does the work that nobody waits for, on one goroutine: it saves the catalog, retries
// repairs, removes the files of deleted streams and closes idle ones.
type housekeeper struct {
	*resources
	streams     *streamSet
	stores      *stores
	repairer    *repairer
	maintenance *maintenance

	warnedFiles time.Time // of the last warning about descriptors
}

// idleTicks is how many ticks of the housekeeper make Options.IdleClose.
const idleTicks = 6

// run works until the engine ends. Its error is fatal.
func (h *housekeeper) run() error {
	tick := time.NewTimer(h.o.IdleClose / idleTicks)
	defer tick.Stop()
	seen := time.NewTicker(clock.SeenEvery)
	defer seen.Stop()
	ticking := true
	for {
		select {
		case <-h.life.Done():
			return nil
		case <-h.chores:
		case <-tick.C:
			ticking = false
			h.stores.ticks.Add(1)
		case <-seen.C:
			if err := h.clock.Save(h.meta, true); err != nil && !space.Missing(err) {
				return err
			}
		}
		if err := h.round(); err != nil {
			return err
		}
		h.pause()
		// With nothing open there is nothing to close.
		if !ticking && h.stores.opened.Load() > 0 {
			ticking = true
			tick.Reset(h.o.IdleClose / idleTicks)
		}
	}
}

// pausePerStream is about ten times what a round spends on a stream that needs nothing.
const pausePerStream = 20 * time.Microsecond

// pause lets chores gather between two rounds. A round visits every stream, so one round for each
// created or opened stream would take quadratic time. A shortage of files ends the pause.
func (h *housekeeper) pause() {
	n := h.streams.len()
	if n <= DefaultMaxOpenStores {
		return
	}
	over := time.After(time.Duration(n) * pausePerStream)
	woken := false
	for waiting := true; waiting && !h.shortOfFiles(); {
		select {
		case <-h.life.Done():
			return
		case <-over:
			waiting = false
		case <-h.chores:
			woken = true
		}
	}
	if woken {
		h.chores.Wake()
	}
}

// shortOfFiles reports whether a stream waits for a descriptor, or far too many files are open.
func (h *housekeeper) shortOfFiles() bool {
	return h.space.FewFiles.Load() || h.stores.opened.Load() > 4*int64(h.o.MaxOpenStores)
}

func (h *housekeeper) round() error {
	h.space.MakeBallast()
	h.repairer.settleLater()
	h.repairer.repairFound()
	h.repairs.Retry()
	h.repairer.giveUpLost()
	if err := h.repairs.ParkBacklogs(); err != nil {
		return err
	}
	if err := errors.Join(h.stores.writes.save(writtenEvery), h.journal.SaveRules()); err != nil {
		return err
	}
	if err := h.clock.Save(h.meta, false); space.Missing(err) {
		h.space.Lacks(err)
	} else if err != nil {
		return err
	}
	if err := h.stores.removeDeleted(); space.Missing(err) {
		h.space.Lacks(err)
	} else if err != nil {
		return err
	}
	return h.closeIdle()
}

// worthClosing is the memory, in octets, from which an idle stream is checkpointed so that its file
// can close. A lower value would write a checkpoint for every occasional message.
const worthClosing = 1 << 20

// saveSubjectsAgain is the least number of ticks between two such checkpoints that only free the
// subject index: an hour by default. It spares the flash when one of many keys changes each minute.
const saveSubjectsAgain = 120 * idleTicks

// subjectMemory is roughly the memory of one subject of an open file, in octets.
const subjectMemory = 100

// worthReturning is the freed memory, in octets, from which it is returned to the system at once.
// The collector of an idle program is slow to do so.
const worthReturning = 8 << 20

// worthSaving reports whether an idle stream that uses so much memory should be checkpointed.
func worthSaving(s *Stream, memory, now int64) bool {
	if s.replica.Table().Octets() >= worthClosing {
		return true
	}
	if memory < worthClosing || !s.replica.Unsaved() || s.savedAt != 0 && now-s.savedAt < saveSubjectsAgain {
		return false
	}
	s.savedAt = now
	return true
}

// candidate is a stream whose file is open.
type candidate struct {
	*Stream
	usedAt int64
}

// closeIdle closes idle files, and the least recently used ones above Options.MaxOpenStores.
func (h *housekeeper) closeIdle() error {
	now := h.stores.ticks.Load()
	var open []candidate
	left := int64(0) // octets that closed files had in memory
	defer func() {
		if left >= worthReturning {
			debug.FreeOSMemory()
		}
	}()
	for _, s := range h.streams.all() {
		if h.life.Closing() { // Close checkpoints in parallel
			return nil
		}
		f, ok := s.replica.Store.(*filestore.Store)
		if !ok || !f.IsOpen() || s.replica.Repair.Long() {
			continue
		}
		if now-f.UsedAt() >= idleTicks {
			memory := s.replica.Table().Octets() + subjectMemory*int64(f.State().Subjects)
			if worthSaving(s, memory, now) {
				if err := h.checkpointer.Checkpoint(s.replica); err != nil {
					return err
				}
			}
			closed, err := s.replica.CloseIdle()
			if err != nil {
				return fmt.Errorf("closing the files of stream %q: %w", s.Name(), err)
			}
			if closed {
				left += memory
				continue
			}
		}
		open = append(open, candidate{s, f.UsedAt()})
	}
	return h.evict(open, now)
}

// evict closes the least recently used files above Options.MaxOpenStores, or half of all if
// descriptors are short.
func (h *housekeeper) evict(open []candidate, now int64) error {
	over := int(h.stores.opened.Load()) - h.o.MaxOpenStores
	few := h.space.FewFiles.Swap(false)
	if few { // a stream waits for a descriptor
		if time.Since(h.warnedFiles) >= time.Minute {
			h.warnedFiles = time.Now()
			h.log.Warn("too many files are open in this process or system, or more than it can map, files of streams are closed for others; raise the limit (ulimit -n, LimitNOFILE of systemd)", "streams_open", len(open))
		}
		over = max(over, (len(open)+1)/2)
	}
	if over <= 0 {
		return nil
	}
	slices.SortFunc(open, func(a, b candidate) int { return cmp.Compare(a.usedAt, b.usedAt) })
	for !h.life.Closing() {
		n := 0
		// A file in constant use would reopen at once, so it stays up to twice the limit.
		for n < min(over, len(open)) && (few || open[n].usedAt != now || over-n >= h.o.MaxOpenStores) {
			n++
		}
		if n == 0 {
			break
		}
		if few { // each checkpoint needs a descriptor
			n = 1
		}
		closed, err := h.closeAll(open[:n])
		if err != nil {
			return err
		}
		open, over = open[n:], over-closed
	}
	return h.maintenance.Trim()
}

// closeAll checkpoints streams, and returns how many of their files it could close.
func (h *housekeeper) closeAll(list []candidate) (int, error) {
	var n atomic.Int64
	err := syncTogether(len(list), func(i int) error {
		if h.life.Closing() {
			return nil
		}
		closed, err := h.maintenance.checkpointAndClose(list[i].Stream)
		if closed {
			n.Add(1)
		}
		return err
	})
	return int(n.Load()), err
}
