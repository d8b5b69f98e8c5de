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
	"petiole/storage/msgstore"
)

// A stream's file does not shrink when messages are removed, so all the room of a full disk may be
// free pages. This file puts them to use.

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
	return !r.Memory && !r.Repairing() && rc.fileSize(r)-2*int64(r.Store.State().Bytes) >= reusable
}

// waste returns how much of a stream's file is unused.
func waste(r *replica.Replica) (w msgstore.Waste, err error) {
	err = r.File().With(func(b filestore.Backing) (err error) {
		if m, ok := b.(filestore.Maintainable); ok {
			w, err = m.Waste()
		}
		return err
	})
	return w, err
}

// compactWhileFull compacts the files that are mostly free pages, if the disk is full. It returns
// only errors that are fatal for the store.
func (rc *reclaimer) compactWhileFull() error {
	if !rc.space.Full.Load() {
		return nil
	}
	for _, s := range rc.streams.all() {
		if !rc.mostlyFree(s.replica) || time.Now().Before(rc.compactAt) {
			continue
		}
		w, err := waste(s.replica)
		if err != nil || w.File-w.After < reusable { // the compactor finds any damage
			continue
		}
		postponed, err := rc.compactNow(s.replica, w)
		if postponed {
			rc.compactAt = time.Now().Add(compactRetry)
		}
		if err != nil && !space.IsFull(err) && !rc.life.Closing() {
			return err
		}
	}
	return nil
}

// compactNow compacts a stream's file if the new one fits on the disk. Its purpose is to free space,
// so it may use all that is left, and the ballast too. It reports whether an attempt has failed.
func (rc *reclaimer) compactNow(r *replica.Replica, w msgstore.Waste) (postponed bool, _ error) {
	defer rc.compacting.urgent()()
	if !rc.space.Provide(w.Least()) {
		return false, nil
	}
	err := r.File().With(func(b filestore.Backing) error {
		m, ok := b.(filestore.Maintainable)
		if !ok {
			return nil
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
	if r.Replicated || !rc.mostlyFree(r) || !errors.Is(rc.space.Tight(), syscall.ENOSPC) {
		return nil
	}
	if err := errors.Join(rc.order.Commit(), rc.checkpointAll()); err != nil {
		return err
	}
	if w, err := waste(r); err == nil && r.Holds() == 0 && w.Free >= reusable+2*int64(n) {
		rc.spared = r
	}
	return nil
}

// WithReserve calls write, which saves a small file beside the store. If the disk is full, it frees
// the reserved space, and then that of copies, and calls write again. The file may hold the remedy,
// such as an import's filter.
func (e *Engine) WithReserve(write func() error) error {
	return e.reclaimer.withRoom(func() error { return e.space.With(write) })
}
