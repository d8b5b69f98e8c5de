package wal

import (
	"sync"
	"time"

	"petiole/storage"
)

// groupState is the progress of a commitGroup. In a group commit, the first waiting goroutine
// writes for all the others; see Log.

type groupState uint8

const (
	pending groupState = iota // records are still being appended to the commit group
	writing
	written // written, and waiting for OnCommit to start or to return
	done
)

// commitGroup holds the batches that one commit writes: all appended since the last commit.
type commitGroup struct {
	batches []batch
	recs    []Record
	bytes   int64
	last    storage.LSN
	state   groupState
	kicked  bool      // Kick was called, so the log's own goroutines must commit the group
	waiters int       // goroutines waiting on cond
	cond    sync.Cond // uses Log.mu; signalled when the group is done, or a waiter must write or apply it

	deferred int           // number of deferred records; see deferred.go
	delay    time.Duration // the shortest of their delays
}

func (l *Log) newGroup() *commitGroup {
	g := &commitGroup{}
	g.cond.L = &l.mu
	if n := len(l.freeRecs); n > 0 {
		g.recs, l.freeRecs = l.freeRecs[n-1], l.freeRecs[:n-1]
	}
	return g
}

// Kick starts committing what has been appended and does not wait for it.
func (l *Log) Kick() {
	l.mu.Lock()
	l.kick()
	l.mu.Unlock()
}

// maxLone is the size in bytes from which a record may have filled its client's read. More may then wait in the socket,
// and the caller should read those during the sync.
const maxLone = 32 << 10

// KickOrCommit is like Kick, for a goroutine that has just appended and has nothing else to do. If
// exactly one small record is pending and no commit is running, the calling goroutine commits the record
// itself. That saves two goroutine switches, which would take about as long as the rest of the
// commit without its disk I/O. KickOrCommit may wait for the disk, and the rules for Commit apply.
// It starts no commit for deferred records.
func (l *Log) KickOrCommit() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pend.mayWait() {
		return
	}
	lone := len(l.pend.recs)-l.pend.deferred == 1 && l.pend.bytes < maxLone
	idle := !l.pend.kicked && !l.writing && !l.applying && len(l.applyQ) == 0
	if !lone || !idle || l.usable() != nil {
		l.kick()
		return
	}
	_ = l.commit() // OnFail reports the error
}

func (l *Log) kick() {
	if p := l.pend; len(p.recs) > 0 && !p.kicked {
		p.kicked = true
		if !l.writing {
			l.work.Signal()
		}
	}
}

// lazyDue is the callback of AppendLazy's timer.
func (l *Log) lazyDue() {
	l.mu.Lock()
	l.lazyArmed = false
	l.kick()
	l.mu.Unlock()
}

// Commit waits until all records appended before the call are durable (only written, if
// SyncInterval is set) and OnCommit has run for them. If the log has failed, the error wraps
// storage.ErrFailed.
func (l *Log) Commit() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.commit()
}

func (l *Log) commit() error {
	g := l.newest
	if g == nil {
		return l.err
	}
	for g.state != done {
		switch {
		case l.err != nil:
			return l.err
		case g.state == pending && !l.writing:
			l.lead()
		case g.state == written && !l.applying:
			l.apply()
		default:
			g.waiters++
			g.cond.Wait()
			g.waiters--
		}
	}
	l.passOnApplier()
	return nil
}

// worker is one of the log's own goroutines. It commits the records for which Kick was called, and
// runs OnCommit for commit groups that no caller waits for.
func (l *Log) worker() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.err == nil {
		canWrite := l.pend.kicked && !l.writing
		switch {
		case len(l.applyQ) > 0 && !l.applying:
			if canWrite {
				l.work.Signal()
			}
			l.apply()
		case canWrite:
			l.lead()
		default:
			l.work.Wait()
		}
	}
}

// lead makes the calling goroutine the log's only writer, and commits the pending records. It is
// called and returns with mu held.
func (l *Log) lead() {
	g := l.pend
	l.closeBatch()
	l.pend = l.newGroup()
	g.state, l.inflight, l.writing = writing, g, true
	batches, last := g.batches, g.last
	l.perSync.count(l.written.Load() == l.durable.Load())
	shared := l.syncCoversMany() && l.sharesPage(g)
	l.mu.Unlock()
	var err error
	if shared {
		err = l.writePage(&batches[0])
	} else {
		err = l.writeGroup(batches, last)
	}
	l.mu.Lock()
	l.writing, l.inflight = false, nil
	l.closeWait()
	if err != nil {
		l.fail(err)
		g.cond.Broadcast() // wake the goroutines that wait for g here: l.fail cannot, because the log no longer refers to g
		return
	}
	if fn := l.afterWrite; fn != nil {
		l.afterWrite = nil
		fn()
	}
	l.queue(g)
	if !l.idleArmed {
		l.armIdle()
	}
	l.passOnWriter()
}

// passOnWriter wakes a goroutine to write the pending records, if a caller waits for them or Kick
// was called.
func (l *Log) passOnWriter() {
	switch p := l.pend; {
	case len(p.recs) == 0 || l.writing:
	case p.waiters > 0:
		p.cond.Signal()
	case p.kicked:
		l.work.Signal()
	}
}

// queue adds a commit group to those that wait for OnCommit.
func (l *Log) queue(g *commitGroup) {
	g.state = written
	l.applyQ = append(l.applyQ, g)
}

// passOnApplier wakes a goroutine to run OnCommit for the next commit group.
func (l *Log) passOnApplier() {
	switch {
	case len(l.applyQ) == 0 || l.applying:
	case l.applyQ[0].waiters > 0:
		l.applyQ[0].cond.Signal()
	default:
		l.work.Signal()
	}
}

// apply runs OnCommit for the oldest written commit group, while no other goroutine may do so. It
// is called and returns with mu held.
func (l *Log) apply() {
	g := l.applyQ[0]
	l.applying = true
	l.mu.Unlock()
	if l.o.OnCommit != nil {
		l.o.OnCommit(g.recs)
	}
	if l.o.SyncInterval == 0 {
		l.reportDurable()
	}
	l.mu.Lock()
	l.applying = false
	l.applied.Store(uint64(g.last))
	l.closeWait()
	l.applyQ[0] = nil
	l.applyQ = l.applyQ[1:]
	if len(l.applyQ) == 0 {
		l.applyQ = nil
	}
	g.state = done
	l.unapplied -= g.bytes
	recs := g.recs
	clear(recs)
	g.recs, g.batches = nil, nil
	if len(l.freeRecs) < 4 && cap(recs) <= 64<<10 {
		l.freeRecs = append(l.freeRecs, recs[:0])
	}
	if g.waiters > 0 {
		g.cond.Broadcast()
	}
	if l.blocked > 0 {
		l.space.Broadcast()
	}
}

// closeWait wakes Close and Seal after a goroutine has finished writing or applying a commit group.
func (l *Log) closeWait() {
	l.free.Broadcast()
	if l.closing {
		l.work.Broadcast()
	}
}
