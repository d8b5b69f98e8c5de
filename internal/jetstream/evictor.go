package jetstream

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/vfs"
)

// evictor closes the files of idle streams, and the least recently used files when too many are
// open. To avoid deadlocks, the evictor locks only streams whose files are open: a goroutine that
// waits for the evictor may hold the applier's lock, or the lock of a stream whose file is closed.
type evictor struct {
	*resources
	streams  *streamSet
	stores   *stores
	repairer *repairer

	warned time.Time // when the last warning about a shortage of file descriptors was logged
	// spare is a file descriptor kept in reserve, or nil. The evictor releases it when the process
	// has no descriptor left: closing a stream's file needs a checkpoint, and a checkpoint needs a
	// descriptor.
	spare io.Closer
}

// idleTicks is how many times the evictor's timer ticks within Options.IdleClose.
const idleTicks = 6

// run is the evictor's loop, which continues until the engine closes. An error that it returns is
// fatal.
func (ev *evictor) run() error {
	files := ev.files
	tick := time.NewTimer(ev.o.IdleClose / idleTicks)
	defer tick.Stop()
	ev.takeSpare()
	defer ev.releaseSpare()
	for ticking := true; ; {
		var err error
		select {
		case <-ev.life.Done():
			return nil
		case <-files.Wanted():
		case <-tick.C:
			ticking = false
			ev.stores.ticks.Add(1)
			ev.housekeeping.Wake()
			err = ev.closeIdle()
		}
		if err = cmp.Or(err, ev.evict()); err != nil {
			return err
		}
		if !ticking && files.Open() > 0 { // run the timer only while files are open, so that an idle server is not woken up
			ticking = true
			tick.Reset(ev.o.IdleClose / idleTicks)
		}
	}
}

// evictWanted closes the files that exceed the limit on open files, on the caller's goroutine.
// Recovery calls it, because the evictor's own goroutine is not running yet.
func (ev *evictor) evictWanted() error {
	select {
	case <-ev.files.Wanted():
		return ev.evict()
	default:
		return nil
	}
}

// candidate is a stream whose file is open.
type candidate struct {
	*Stream
	usedAt int64
}

// candidates lists the open files, the least recently used first.
func (ev *evictor) candidates() (open []candidate) {
	for _, s := range ev.streams.all() {
		if f := s.replica.File(); f != nil && f.IsOpen() && !s.replica.Repair.Long() {
			open = append(open, candidate{s, f.UsedAt()})
		}
	}
	slices.SortFunc(open, func(a, b candidate) int { return cmp.Compare(a.usedAt, b.usedAt) })
	return open
}

// worthClosing is the memory use, in bytes, at which an idle stream is checkpointed so that its
// file can close. A lower value would write a checkpoint for every occasional message.
const worthClosing = 1 << 20

// saveSubjectsAgain is the minimum number of evictor ticks (an hour by default) between two
// checkpoints of an idle stream whose only purpose is to free the memory of its subject index. It
// limits flash wear, for example for a large key-value bucket in which one key changes each minute.
const saveSubjectsAgain = 120 * idleTicks

// worthReturning is the amount of freed memory, in bytes, at which the evictor returns that memory
// to the operating system at once. The garbage collector of an idle program is slow to do so. As
// measured with peerbench -run many-subjects: a minute after 300,000 subjects were written, an edge
// uses 23 MiB of anonymous memory if the evictor does this, and 128 MiB if not.
const worthReturning = 8 << 20

// worthSaving reports whether an idle stream that uses this much memory should be checkpointed.
func worthSaving(s *Stream, memory, now int64) bool {
	if s.replica.Table().Bytes() >= worthClosing {
		return true
	}
	if memory < worthClosing || !s.replica.Unsaved() || s.savedAt != 0 && now-s.savedAt < saveSubjectsAgain {
		return false
	}
	s.savedAt = now
	return true
}

// closeIdle closes the files that have not been used for Options.IdleClose.
func (ev *evictor) closeIdle() error {
	now := ev.stores.ticks.Load()
	freed := int64(0) // bytes of memory freed by closing files
	for _, c := range ev.candidates() {
		if now-c.usedAt < idleTicks || ev.life.Closing() { // stop early during shutdown: Engine.Close checkpoints the remaining streams in parallel
			break
		}
		memory := c.replica.Table().Bytes() + replica.SubjectMemory*int64(c.replica.Store.State().Subjects)
		closed, err := ev.close(c.Stream, worthSaving(c.Stream, memory, now))
		if err != nil {
			return err
		}
		if closed {
			freed += memory
		}
	}
	if freed >= cmp.Or(ev.o.worthReturning, worthReturning) {
		ev.o.returnMemory()
	}
	return nil
}

// returnMemory collects garbage and returns its memory to the system, if ForceGC allows that.
func (o *Options) returnMemory() {
	if o.ForceGC {
		debug.FreeOSMemory()
	}
}

// evict closes the least recently used files while more files are open than the limit allows.
func (ev *evictor) evict() error {
	if ev.space.FewFiles.Swap(false) {
		return ev.relieve()
	}
	over, urgent := ev.files.Excess()
	if over <= 0 {
		return nil
	}
	open, now := ev.candidates(), ev.stores.ticks.Load()
	if !urgent { // skip the files used since the evictor's last tick: they would be reopened at once
		open = slices.DeleteFunc(open, func(c candidate) bool { return c.usedAt == now })
	}
	closed, err := ev.closeSome(open, over, func(int) int { return ev.o.syncsAtOnce() })
	if urgent && closed == 0 && !ev.space.FewFiles.Load() {
		ev.files.Stuck()
	}
	return err
}

// relieve closes half of the open files when the process has run out of descriptors. Closing a file
// may need a checkpoint, which needs a descriptor itself. So relieve releases the spare descriptor
// first, and runs no more checkpoints in parallel than it has freed descriptors.
func (ev *evictor) relieve() error {
	defer ev.files.Pause()()
	if ev.space.Serving.Load() {
		ev.releaseSpare()
		defer ev.takeSpare()
	}
	open := ev.candidates()
	ev.warn(len(open))
	over, _ := ev.files.Excess()
	closed, err := ev.closeSome(open, max(over, (len(open)+1)/2), func(closed int) int { return min(closed+1, ev.o.syncsAtOnce()) })
	if closed > 0 {
		ev.space.FewFiles.Store(false) // clear the flag again: any open that has set it meanwhile failed because of the shortage that was just resolved
	} else if over > 0 && !ev.space.FewFiles.Load() {
		ev.files.Stuck()
	}
	return err
}

func (ev *evictor) takeSpare() {
	if f, err := ev.o.openSpare(); err == nil {
		ev.spare = f
	}
}

func (ev *evictor) releaseSpare() {
	if ev.spare != nil {
		_ = ev.spare.Close() // the error does not matter: nothing was written to the file
		ev.spare = nil
	}
}

// closeSome closes up to want of the listed files, and returns how many it closed. The callback
// atOnce returns how many checkpoints may run in parallel, given the number of files closed so far.
func (ev *evictor) closeSome(list []candidate, want int, atOnce func(closed int) int) (closed int, err error) {
	for closed < want && len(list) > 0 && err == nil && !ev.life.Closing() {
		parallel := atOnce(closed)
		part := list[:min(want-closed, len(list), 4*parallel)]
		var n int
		n, err = ev.closeAll(part, parallel)
		list, closed = list[len(part):], closed+n
	}
	return closed, err
}

func (ev *evictor) warn(open int) {
	if time.Since(ev.warned) >= time.Minute {
		ev.warned = time.Now()
		ev.log.Warn("too many files are open in this process or system, or more than it can map, so the files of some streams are being closed; raise the limit (ulimit -n, LimitNOFILE of systemd)", "streams_open", open)
	}
}

// closeAll checkpoints streams, and returns how many of their files it could close.
func (ev *evictor) closeAll(list []candidate, atOnce int) (int, error) {
	var n atomic.Int64
	err := syncTogether(atOnce, len(list), func(i int) error {
		closed, err := ev.close(list[i].Stream, !ev.life.Closing())
		if closed {
			n.Add(1)
		}
		return err
	})
	return int(n.Load()), err
}

// close closes a stream's file, unless the file is in use or the stream has unsaved changes. If
// checkpoint is set, close saves the changes first.
func (ev *evictor) close(s *Stream, checkpoint bool) (closed bool, err error) {
	r := s.replica
	if checkpoint {
		if err = r.Fits(); err == nil {
			err = r.Checkpoint()
		}
		if errors.Is(err, storage.ErrFailed) {
			return false, fmt.Errorf("stream %q: %w", s.Name(), err)
		}
		if err != nil {
			ev.report(s, err)
			return false, nil
		}
	}
	if r.Store.Applied() == 0 && !ev.space.Serving.Load() { // keep the file open: recovery may have skipped lost sequences, and so far only the open store knows that
		return false, nil
	}
	if closed, err = r.CloseIdle(); err != nil {
		return false, fmt.Errorf("closing the files of stream %q: %w", s.Name(), err)
	}
	return closed, nil
}

// report passes a checkpoint's error to the repairer. It does so on another goroutine, because the
// repairer may need the applier's lock. During recovery it drops the error: the next checkpoint
// will hit it again.
func (ev *evictor) report(s *Stream, cause error) {
	if !ev.space.Serving.Load() {
		return
	}
	if space.IsFull(cause) {
		ev.space.Lacks(cause)
		return
	}
	if vfs.IsNoFiles(cause) {
		ev.space.FewFiles.Store(true) // set the flag at once, so that no other file is opened before the repairer sees the error
	}
	ev.life.Run(func() error {
		if err := ev.repairer.contain(s.replica, cause); err != nil {
			return fmt.Errorf("stream %q: %w", s.Name(), err)
		}
		return nil
	})
}
