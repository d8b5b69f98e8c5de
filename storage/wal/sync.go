package wal

import (
	"time"

	"petiole/storage"
)

// These functions sync written records and report them as durable.

// datasync makes what has been written to the active segment durable.
func (l *Log) datasync(w watchRole, s *segment) error {
	defer l.watch.end(l.watch.begin(w, "fdatasync", s.path))
	start := time.Now()
	if err := s.file.Datasync(); err != nil {
		return err
	}
	l.lastSync.Store(int64(time.Since(start)))
	l.syncs.Add(1)
	return nil
}

// Sync waits until all records appended before the call are durable and OnCommit has run for them,
// whatever SyncInterval is.
func (l *Log) Sync() error {
	if err := l.Commit(); err != nil {
		return err
	}
	return l.SyncWritten()
}

// SyncWritten waits until every record passed to OnCommit is durable. Call it before a checkpoint,
// which could otherwise contain records that a power cut removes from the log. Unlike Sync it does
// not wait for OnCommit, so the caller may hold locks that OnCommit takes, but not locks that
// OnDurable takes.
func (l *Log) SyncWritten() error {
	if l.o.SyncInterval == 0 {
		return nil
	}
	l.mu.Lock()
	err := l.err
	l.mu.Unlock()
	if err != nil {
		return err
	}
	return l.syncWritten()
}

// syncer is the goroutine that syncs written records within SyncInterval.
func (l *Log) syncer() {
	timer := time.NewTimer(l.o.SyncInterval)
	timer.Stop()
	for {
		select {
		case <-l.stop:
			return
		case <-l.dirty:
		}
		timer.Reset(l.o.SyncInterval)
		select {
		case <-l.stop:
			return
		case <-timer.C:
		}
		if l.syncWritten() != nil {
			return
		}
	}
}

// syncWritten makes all written records durable.
func (l *Log) syncWritten() error {
	if l.written.Load() <= l.durable.Load() {
		// There is nothing to sync, so return without locking fileMu. That could deadlock: the
		// writer holds fileMu while it waits for disk space to name the next segment, and the
		// caller's checkpoint may be what frees that space.
		l.reportDurable()
		return nil
	}
	l.fileMu.Lock()
	w := l.written.Load()
	err := l.syncErr
	if err == nil && w > l.durable.Load() {
		if l.active.file == nil {
			err = storage.ErrClosed
		} else if err = l.datasync(watchSync, l.active); err == nil {
			l.durable.Store(w)
		} else {
			l.syncErr = err
		}
	}
	l.fileMu.Unlock()
	if err != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.fail(err)
		return l.err
	}
	l.reportDurable()
	return nil
}

// reportDurable calls OnDurable if Durable has advanced.
func (l *Log) reportDurable() {
	if l.o.OnDurable == nil {
		return
	}
	l.durMu.Lock()
	defer l.durMu.Unlock()
	if d := l.Durable(); d > l.reportedDurable {
		l.reportedDurable = d
		l.o.OnDurable(d)
	}
}
