package wal

import (
	"time"

	"petiole/storage"
)

// A commit writes at least a page and flushes the disk, however small its records are. Deferred
// records share that cost: [Log.KickOrCommit] leaves them pending. Any other commit includes them.

// maxDeferred is the size of the pending records, in bytes, from which deferring them saves little.
const maxDeferred = 32 << 10

// AppendDeferred is like Append, for a record that no caller waits for. Its commit starts within delay,
// plus that of a later record with a shorter one. With SyncInterval nothing is deferred, because a commit does not sync.
func (l *Log) AppendDeferred(delay time.Duration, g storage.GroupID, tag any, parts ...[]byte) (storage.LSN, error) {
	return l.append(g, tag, plain, delay, parts)
}

// AppendLazyDeferred is like AppendDeferred, but never blocks, and may use the reserve as AppendLazy does.
func (l *Log) AppendLazyDeferred(delay time.Duration, g storage.GroupID, tag any, parts ...[]byte) (storage.LSN, error) {
	return l.append(g, tag, lazy, delay, parts)
}

// schedule sets the timer that commits the next record, if it needs one.
func (l *Log) schedule(c class, delay time.Duration) {
	switch p := l.pend; {
	case delay > 0 && l.o.SyncInterval == 0:
		p.deferred++
		if p.deferred == 1 || delay < p.delay {
			p.delay = delay
			l.deferral.Reset(delay)
		}
	case c == lazy && !l.lazyArmed && !p.kicked:
		l.lazyArmed = true
		l.lazy.Reset(LazyDelay)
	}
}

// mayWait reports whether the group has only a few records, which are all deferred.
func (g *commitGroup) mayWait() bool { return g.deferred == len(g.recs) && g.bytes < maxDeferred }
