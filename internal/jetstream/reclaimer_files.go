package jetstream

import (
	"errors"
	"math"
	"os"
	"syscall"
	"time"

	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/msgstore"
)

// A stream's file does not shrink when messages are removed, so all the room of a full disk may be
// free pages. This file puts them to use, and gives the remedies for a full disk the room that they need.

// compactRetry is the pause after a compaction that has not fit on the full disk.
const compactRetry = 30 * time.Second

// fileSize returns the length of a stream's file without opening it, or 0.
func (res *resources) fileSize(r *replica.Replica) int64 {
	fi, err := os.Stat(res.dir.StoreFile(r.Group))
	if err != nil {
		return 0
	}
	return fi.Size()
}

// mostlyFree reports whether a stream's file is much larger than its messages.
func (rc *reclaimer) mostlyFree(r *replica.Replica) bool {
	if r.Memory || r.Repairing() {
		return false
	}
	file, messages := rc.fileSize(r), int64(r.Store.State().Bytes)
	if file >= reusable && (rc.hasCompressed(r.Group) || rc.hasFormat(metadb.Stamps)) {
		if w, err := r.Waste(); err == nil {
			messages = w.Stored
		}
	}
	return file-2*messages >= reusable
}

// displaced is [msgstore.Store.Displaced] for a stream's file.
func displaced(r *replica.Replica, incoming, free int64) (bytes int64, err error) {
	err = r.File().With(func(b filestore.Backing) (err error) {
		if m, ok := b.(filestore.Maintainable); ok {
			bytes, err = m.Displaced(incoming, free)
		}
		return err
	})
	return bytes, err
}

// hasLargeFile reports whether a purge, a deletion or an import could give room back on a full disk.
func (e *Engine) hasLargeFile() bool {
	for _, s := range e.streams.all() {
		if s.replica.Config().Import != nil && s.State().Bytes >= minDiskGain || !s.replica.Memory && e.fileSize(s.replica) >= reusable {
			return true
		}
	}
	return false
}

// compactWhileFull compacts the files that are mostly free pages, if the disk is full. It returns
// only errors that are fatal for the store.
func (rc *reclaimer) compactWhileFull() error {
	if !rc.space.Full.Load() {
		clear(rc.examined)
		return nil
	}
	rc.freeKept()
	for _, s := range rc.streams.all() {
		if time.Now().Before(rc.compactAt) {
			break
		}
		w, worth, err := rc.worthCompacting(s)
		if worth {
			var postponed bool
			if postponed, err = rc.compactNow(s.replica, w); postponed {
				rc.compactAt = time.Now().Add(compactRetry)
				delete(rc.examined, s.replica.Group)
			}
		}
		if err != nil && !space.IsFull(err) && !rc.life.Closing() {
			return err
		}
	}
	return nil
}

// freeKept begins to evict the messages that stay only for an export's keep, until the disk is no longer full. A
// delivered backlog would otherwise keep it so, because publishers evict only when their stream has no free pages.
// It does not wait, because a publisher that holds mu may need the housekeeper.
func (rc *reclaimer) freeKept() {
	if !rc.hasVictims() || rc.freeing.Swap(true) {
		return
	}
	rc.life.Go(func() {
		defer rc.freeing.Store(false)
		rc.mu.Lock()
		defer rc.mu.Unlock()
		for _, v := range rc.victims(nil, func(r *replica.Replica) bool { return !r.Memory && !r.Repairing() }) {
			if v.kind > delivered || rc.space.Tight() == nil {
				return
			}
			// The file shrinks only if most of it goes.
			if v.expiry.SpareBytes() < max(int64(v.State().Bytes/2), space.MinBallast) {
				continue
			}
			if rc.spared == v.replica { // a compaction takes its free pages
				rc.spared = nil
			}
			if err := rc.shrink(&v); err != nil && !space.IsFull(err) && !rc.life.Closing() {
				rc.log.Error("delivered messages cannot give up their room", "stream", v.replica.ID.String(), "err", rc.fatal(err))
			}
		}
	})
}

// worthCompacting reports whether a compaction of the file of s would help a full disk. The small
// files of empty streams count too, because together they may have all the room.
func (rc *reclaimer) worthCompacting(s *Stream) (w msgstore.Waste, worth bool, err error) {
	r, st := s.replica, s.State()
	emptied := st.Msgs == 0 && st.Last != rc.examined[r.Group] && !r.Memory && !r.Repairing()
	large := rc.mostlyFree(r)
	if !large && !emptied {
		return w, false, nil
	}
	if w, err = r.Waste(); err != nil { // the compactor finds any damage
		return w, false, nil
	}
	if r.Unsaved() && large && w.Used-w.After >= space.LowWater { // the file still has removed messages, which a compaction would copy
		v := &victim{Stream: s}
		var saved bool
		if w, saved, err = rc.save(v); !saved && err == nil && rc.space.Lend() {
			w, saved, err = rc.save(v)
		}
		if !saved {
			return w, false, err
		}
	}
	if emptied && !r.Unsaved() {
		rc.examined[r.Group] = st.Last
		worth = w.FreePages >= space.MinBallast/2
	}
	return w, worth || large && w.File-w.After >= reusable, nil
}

// compactNow compacts a stream's file if the new one fits on the disk. Its purpose is to free space,
// so it may use all that is left, then the old file's free pages, and then the ballast. It reports
// whether an attempt has failed.
func (rc *reclaimer) compactNow(r *replica.Replica, w msgstore.Waste) (postponed bool, _ error) {
	defer rc.compacting.urgent()()
	spare := int64(0)
	if rc.space.Full.Load() && (w.Live == 0 || rc.mostlyFree(r)) { // any other stream may depend on its free pages
		spare = w.FreePages + w.Unfreed
	}
	if !rc.space.CanProvide(w.Least() - spare) {
		return false, nil
	}
	err := r.File().With(func(b filestore.Backing) error {
		m, ok := b.(filestore.Maintainable)
		if !ok {
			return nil
		}
		fits := func() bool {
			free, err := rc.space.Free()
			return err != nil || free >= w.Least()
		}
		if spare > 0 && !fits() {
			if err := m.Release(fits); err != nil {
				return err
			}
		}
		if !rc.space.Provide(w.Least()) {
			return msgstore.ErrPostponed
		}
		_, err := m.Compact(rc.life.Context(), msgstore.CompactOptions{BytesPerSecond: -1, Free: func(string) (int64, error) { return math.MaxInt64, nil }})
		return err
	})
	if err != nil && !errors.Is(err, storage.ErrCorrupt) && !errors.Is(err, storage.ErrFailed) { // the old file is unchanged
		return true, nil
	}
	rc.checkpointer.Wake() // it ends the full state
	return false, rc.repairer.contain(r, err)
}

// reuse lets the stream r take messages on a full disk if its file has free pages for them. That
// needs no space at all, unlike a compaction.
func (rc *reclaimer) reuse(r *replica.Replica, n int) error {
	if r.Replicated || r.Memory || r.Repairing() || rc.fileSize(r) < reusable || !errors.Is(rc.space.Tight(), syscall.ENOSPC) {
		return nil
	}
	if w, _ := r.Waste(); w.FreePages+w.Unfreed < reusable && !rc.mostlyFree(r) { // a checkpoint would not free enough either
		return nil
	}
	if err := errors.Join(rc.order.Commit(), rc.checkpointAll()); err != nil {
		return err
	}
	need := reusable + 2*int64(n)
	if w, _ := r.Waste(); w.Unfreed > 0 {
		err := r.File().Peek(func(m filestore.Maintainable) error { return m.Reclaim(need) })
		if err != nil {
			return rc.repairer.contain(r, err)
		}
	}
	if w, err := r.Waste(); err == nil && r.Holds() == 0 && w.Free >= need {
		rc.spared = r
	}
	return nil
}

// WithReserve calls write, which saves a small file beside the store. If the disk is full, it frees
// the reserved space, then that of copies, then a part of the last reserve, and calls write again each
// time. The file may hold the remedy, such as an import's filter.
func (e *Engine) WithReserve(write func() error) error {
	err := e.reclaimer.withRoom(func() error { return e.space.With(write) })
	if space.IsFull(err) && e.space.Lend() {
		return write()
	}
	return err
}
