package jetstream

import (
	"context"
	"errors"
	"time"

	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// repairer reacts to damage. It repairs files while their streams keep serving, drops single
// damaged messages, and rebuilds offline streams for package repair. It also writes the Skip
// records that keep the sequences of lost log records from being reused. It has no state of its
// own.
type repairer struct {
	*resources
	streams *streamSet
	stores  *stores
	factory *streamEnv
	applier *applier
}

// contain handles an error from a stream's file. Damage affects only that stream, and work that
// found the disk full is retried later. contain returns only errors that are fatal for the store.
func (rp *repairer) contain(r *replica.Replica, err error) error {
	switch {
	case err == nil:
		return nil
	case space.IsFull(err):
		rp.space.Lacks(err)
		return nil
	case vfs.IsNoFiles(err) && !errors.Is(err, storage.ErrFailed):
		rp.space.FewFiles.Store(true) // the evictor closes other files, and the work is retried
		rp.files.Wake()
		time.Sleep(space.FilesRetry)
		return nil
	case errors.Is(err, storage.ErrClosed) && !rp.applier.whileOnline(r, func(*Stream) {}):
		return nil // the stream has gone offline or been deleted meanwhile
	case errors.Is(err, storage.ErrFailed) || !errors.Is(err, storage.ErrCorrupt):
		return err
	case r.Replicated:
		r.File().Report(err)
		return nil
	}
	rp.repair(r, err)
	return nil
}

// repairFound repairs the files in which readers have found damage.
func (rp *repairer) repairFound() {
	for _, found := range rp.repairs.Found.Files() {
		rp.repairFile(found.Store)
	}
}

// repairFile repairs a file that was reported as damaged, unless another repair has already fixed
// that damage.
func (rp *repairer) repairFile(f *filestore.Store) {
	r := rp.applier.ownerOf(f)
	online := r != nil && rp.applier.whileOnline(r, func(s *Stream) {
		running := r.Repair.Running() // read Running before taking the damage report: a repair clears the file's reports before it ends
		if cause := rp.repairs.Found.TakeFile(f); cause != nil && !running {
			rp.repairLocked(s, cause)
		}
	})
	if !online {
		_ = rp.repairs.Found.TakeFile(f)
	}
}

// repair starts repairing a stream's file while the stream keeps serving. If that is impossible, it
// takes the stream offline.
func (rp *repairer) repair(r *replica.Replica, cause error) {
	rp.applier.whileOnline(r, func(s *Stream) { rp.repairLocked(s, cause) })
}

// repairLocked is repair for a caller that holds the applier's lock.
func (rp *repairer) repairLocked(s *Stream, cause error) {
	if f := s.replica.File(); f == nil || !rp.startOnline(s.replica, f, cause) {
		rp.applier.takeOffline(s, cause, nil)
	}
}

func (rp *repairer) takeOffline(r *replica.Replica, cause error) {
	rp.applier.whileOnline(r, func(s *Stream) { rp.applier.takeOffline(s, cause, nil) })
}

// startOnline starts repairing a stream's file while the stream keeps serving. It reports false if
// the file cannot be repaired that way. The caller holds the applier's lock.
func (rp *repairer) startOnline(r *replica.Replica, f *filestore.Store, cause error) bool {
	if r.Repair.Running() || f.Outdated(cause) { // check Running before Outdated: a repair marks earlier errors as outdated before it stops running
		return true // no new repair is needed: either this damage is already handled, or a later read will find it again
	}
	can, long := rp.repairs.Online(r.Group, f, cause)
	if !rp.applier.live || !can {
		return false
	}
	ctx, end := r.Repair.Begin(rp.life.Context(), long)
	if rp.life.Go(func() {
		defer rp.checkpointer.Wake() // the log could not be trimmed during the repair, and publishers may be waiting for it to shrink
		defer end()
		rp.repairOnline(ctx, r, f, cause)
	}) {
		return true
	}
	end()
	return false
}

// repairOnline repairs the file of a serving stream. If that fails, the stream goes offline.
func (rp *repairer) repairOnline(ctx context.Context, r *replica.Replica, f *filestore.Store, cause error) {
	since := time.Now()
	rp.log.Error("a stream's files are damaged: they are being repaired while it serves", "stream", r.ID.String(), "directory", rp.dir.Stream(r.Group), "err", cause)
	// Keep all log records until the stream's next checkpoint. After a crash, only an older state
	// of the file may be intact, and replay would have to start from there.
	rp.journal.Hold(r.Repair.Hold)
	var rep msgstore.RepairReport
	err := f.Peek(func(t filestore.Maintainable) (err error) {
		rep, err = t.Repair(ctx, r.RepairStep)
		return err
	})
	switch {
	case errors.Is(err, storage.ErrClosed) || rp.life.Closing() || rp.life.Failed():
		return
	case errors.Is(err, storage.ErrFailed):
		rp.life.Fail(err)
		return
	case err == nil && rep.File == "":
		return // the file was closed; opening it will find the damage again
	case err != nil:
		rp.log.Warn("a damaged file could not be repaired while its stream served", "stream", r.ID.String(), "err", err)
		rp.takeOffline(r, cause)
		return
	}
	r.Repaired(&rep, since)
	rp.factory.watchers.changed() // an import is rebuilt now
	rp.repairs.Report(r.ID, cause, since, []msgstore.RepairReport{rep})
	// Checkpoint twice: the first call may only complete an earlier checkpoint, which lacks the
	// latest changes.
	for range 2 {
		if err = r.Checkpoint(); err != nil {
			break
		}
	}
	rp.repairs.Found.Repaired(f)
	if errors.Is(err, storage.ErrCorrupt) && !errors.Is(err, storage.ErrFailed) {
		rp.takeOffline(r, err)
	} else if err := rp.contain(r, err); err != nil && !rp.life.Closing() {
		rp.life.Fail(err)
	}
}
