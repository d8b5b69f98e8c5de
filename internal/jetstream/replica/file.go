package replica

import (
	"sync"
	"time"

	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// File returns the store's file, or nil for a stream in memory.
func (r *Replica) File() *filestore.Store {
	f, _ := r.Store.(*filestore.Store)
	return f
}

// Pin keeps the stream's file open until release is called. Reads that have no error result need
// this, because they could not report a failure to reopen the file. Pin fails only with a
// [space.Transient] error. Any other error is left for the reads to report.
func (r *Replica) Pin() (release func(), err error) {
	if f := r.File(); f != nil {
		if _, err := f.Acquire(); err == nil {
			return f.Release, nil
		} else if space.Transient(err) {
			return nil, err
		}
	}
	return func() {}, nil
}

// CloseIdle closes the file if it is unused and fully checkpointed, and reports whether it did.
func (r *Replica) CloseIdle() (bool, error) {
	f, ok := r.Store.(*filestore.Store)
	if !ok {
		return false, nil
	}
	r.fileMu.Lock()
	defer r.fileMu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.destroyed || r.dirtyFrom != 0 || r.frozen.from != 0 {
		return false, nil
	}
	return f.Rest()
}

// Close closes the store.
func (r *Replica) Close() error { return r.Store.Close() }

// Destroy removes the files of a deleted stream. It waits for a running checkpoint.
func (r *Replica) Destroy() error {
	r.Repair.Yield()
	r.fileMu.Lock()
	defer r.fileMu.Unlock()
	r.mu.Lock()
	r.destroyed = true
	r.mu.Unlock()
	return r.Store.Destroy()
}

// BetweenCheckpoints calls fn with the store while no checkpoint runs.
func (r *Replica) BetweenCheckpoints(fn func(storage.Store) error) error {
	r.fileMu.Lock()
	defer r.fileMu.Unlock()
	return fn(r.Store)
}

// Repairing reports whether an online repair runs.
func (r *Replica) Repairing() bool { return r.Repair.Running() }

// Busy reports whether a long online repair prevents checkpoints.
func (r *Replica) Busy() bool { return r.Repair.Long() }

// Yield cancels a long online repair.
func (r *Replica) Yield() { r.Repair.Yield() }

// RepairStep runs a step of an online repair between two records.
func (r *Replica) RepairStep(step func() error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	err := step()
	if err == nil && !r.destroyed {
		r.Consumers.Purged()
		r.measure()
	}
	return err
}

// Repaired records the messages that an online repair lost.
func (r *Replica) Repaired(rep *msgstore.RepairReport, since time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, span := range rep.Lost {
		r.addLost(span, since)
	}
	r.markAllDirty()
}

// CompactionPostponed returns why compaction has to wait, or "".
func (r *Replica) CompactionPostponed() string {
	if why := r.postponed.Load(); why != nil {
		return *why
	}
	return ""
}

// ErasuresLocked returns the deleted messages that wait to be overwritten.
func (r *Replica) ErasuresLocked() *erasure.List { return &r.erasures }

// View calls fn with the stream's store, which fn must only read. The stream keeps changing during
// the call, except while fn holds lock. fn should hold it only briefly, because all streams may
// have to wait for it.
func (r *Replica) View(fn func(store storage.Store, lock sync.Locker) error) error {
	release, err := r.Pin()
	if err != nil {
		return err
	}
	defer release()
	return fn(r.Store, r)
}

// Waste returns how much of the stream's file is unused.
func (r *Replica) Waste() (w msgstore.Waste, err error) {
	err = r.File().With(func(b filestore.Backing) (err error) {
		if m, ok := b.(filestore.Maintainable); ok {
			w, err = m.Waste()
		}
		return err
	})
	return w, err
}

// SubjectMemory is roughly how many bytes of memory each subject of a stream takes while the
// stream's file is open.
const SubjectMemory = 100
