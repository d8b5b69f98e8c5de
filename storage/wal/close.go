package wal

import (
	"errors"
	"fmt"

	"petiole/storage"
)

// Close commits what is pending, marks the log as closed so that the next Open
// needs no recovery, and releases its files. The log is unusable afterwards; Close
// returns the log's error if it had failed.
func (l *Log) Close() error {
	l.mu.Lock()
	l.awaitSpare()
	if l.closing {
		l.mu.Unlock()
		return storage.ErrClosed
	}
	l.closing = true
	l.space.Broadcast()
	err := l.commit()
	l.mu.Unlock()
	if err == nil {
		err = l.trimAll()
	}
	l.mu.Lock()
	failed := l.err
	if l.err == nil {
		l.err = storage.ErrClosed
	}
	l.wakeAll()
	l.lazy.Stop()
	l.deferral.Stop()
	l.idle.Stop()
	for l.writing || l.applying {
		l.work.Wait()
	}
	l.mu.Unlock()
	close(l.stop)
	l.workers.Wait()
	l.trimMu.Lock()
	defer l.trimMu.Unlock()
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	l.watch.stop()
	if failed == nil {
		failed = l.syncErr // the background sync goroutine may have failed meanwhile
	}
	if failed == nil && l.allocErr != nil { // likewise the allocator
		failed = fmt.Errorf("%w: log %s: %w", storage.ErrFailed, l.o.Dir, l.allocErr)
	}
	if failed != nil || err != nil {
		return errors.Join(failed, l.active.closeFile())
	}
	if err := l.closeActive(); err != nil {
		return errors.Join(fmt.Errorf("close log: %w", err), l.active.closeFile())
	}
	return l.active.closeFile()
}

// awaitSpare waits for the spare file that trimAll needs, unless the disk is full. Otherwise a stop
// soon after the start would leave records in the log. The caller holds mu.
func (l *Log) awaitSpare() {
	for l.running && l.usable() == nil && l.trimBelow >= l.next && len(l.spares) == 0 && l.wantsSpares() && l.full == nil {
		l.alloc.Signal()
		l.space.Wait()
	}
}

// trimAll starts a new segment and trims the active one, if none of the active segment's records is
// needed. It does nothing unless a preallocated spare file is ready for the new segment.
func (l *Log) trimAll() error {
	l.trimMu.Lock()
	defer l.trimMu.Unlock()
	l.mu.Lock()
	for l.writing || l.applying {
		l.work.Wait()
	}
	s := l.active
	if l.err != nil || l.trimBelow < l.next || l.applied.Load()+1 < uint64(l.next) || l.next == s.hdr.first {
		l.mu.Unlock()
		return nil
	}
	f, ok := l.takeSpare(0)
	if !ok {
		l.mu.Unlock()
		return nil
	}
	l.plan.files = append(l.plan.files, f)
	l.writing = true
	l.mu.Unlock()
	err := l.rollover()
	l.mu.Lock()
	l.writing = false
	room := !errors.Is(err, errDirFull)
	if err != nil && room {
		l.fail(err)
		err = l.err
	}
	l.mu.Unlock()
	switch {
	case !room:
		return nil // the disk has no room for a new directory entry; the next start just reads some unneeded records
	case err != nil:
		return err
	}
	return l.trim(l.trimBelow)
}

// closeActive ends the active segment with a closing mark (an empty batch that shows a clean stop),
// if there is room. Without the mark, the next start recovers as after a crash.
func (l *Log) closeActive() error {
	s := l.active
	if s.sealed {
		return nil // the segment already has its footer and takes no more writes; it is still active only because the disk was full
	}
	// The closing mark states that everything before it is durable, so sync first.
	if l.durable.Load() < uint64(l.activeNext-1) {
		if err := l.datasync(watchWrite, s); err != nil {
			return err
		}
		l.durable.Store(uint64(l.activeNext - 1))
	}
	if !s.fitsMark(true) {
		return nil
	}
	if l.activeNext > s.hdr.first {
		if err := l.writeSummary(); err != nil {
			return err
		}
	}
	if err := l.writeMark(l.durable.Load(), markClosing); err != nil {
		return err
	}
	return s.file.Datasync()
}
