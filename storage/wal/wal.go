// Package wal is the write-ahead log that all groups of a store directory share.
//
// Records are appended to an open batch in memory. A commit writes everything appended since the
// last commit, with one write per 256 KiB and one fdatasync, however many goroutines wait for it.
// It then passes the records to OnCommit. [Log.Commit] writes the open batch itself if no other
// goroutine is writing, and otherwise waits for its turn. [Log.Kick] leaves the commit to the log's
// own goroutines. The next batch may be written while OnCommit runs. The calls of OnCommit stay in
// order, one at a time.
//
//	Append ─► open batch ─► write ─► fdatasync ─► OnCommit ─► Commit returns
//
// Append copies a record's contents once, into a large buffer. That buffer is written as it is,
// passed to OnCommit, and never reused. The garbage collector frees it when its last record is
// dropped.
//
// # The four states of a record
//
// A record passes through these states in order. The LSN reported for each state only increases:
//
//	appended  [Log.Appended]  has its LSN, in memory only
//	written   [Log.Written]   passed to the operating system: survives the process
//	durable   [Log.Durable]   synced: survives a power cut
//	applied   [Log.Applied]   OnCommit has returned for it
//
// With a SyncInterval of a second or more, a quiet log has few records between two syncs. They
// share a batch, which is rewritten in place for each record; see page.go.
//
// Without SyncInterval a record becomes written and durable at the same time, before it is applied.
// With SyncInterval it is applied once written, and becomes durable up to SyncInterval later. A
// checkpoint must not go beyond Durable; see [Log.SyncWritten]. Nothing above Applied is ever
// trimmed.
//
// # Format and damage
//
// format.go describes the on-disk format. Every batch records the highest LSN known to be durable.
// [Open] uses that to distinguish a torn end of the log from damage. A torn end was never reported
// durable, and is cut off. Damage is reported record by record; see [Log.ReplayLossy]. One case is
// ambiguous: damage to the last batch of a log that was not closed looks like a torn write, if the
// batch was written less than SummaryDelay (or SyncInterval, if longer) before the stop.
//
// # Errors
//
// The first failed write or sync fails the log. Nothing is acknowledged after it, and only a
// restart recovers. A sync is never retried, because the kernel may have dropped the unwritten
// pages and still serve them from its cache. Open therefore trusts only the durable LSNs in
// headers, which were written after their sync succeeded. It rewrites and syncs all later batches.
//
// A full disk is a state, not a failure. Space is reserved before a record is accepted, so every
// accepted record can be written; see [ErrNoSpace] and [Options].OnSpace.
package wal

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"petiole/storage"
	"petiole/storage/vfs"
)

const (
	// MaxRecord is the largest record, in bytes: a message of 64 MiB with
	// subject, header and the command around it.
	MaxRecord = 80 << 20
	// LazyDelay is the longest time that a record from AppendLazy waits to be included in another
	// commit. After that the log commits it anyway.
	LazyDelay = 200 * time.Millisecond

	// SummaryDelay is how long the log must be idle before it writes a [SegmentSummary], which
	// records that the last batch is durable.
	SummaryDelay = time.Second

	slabSize       = 256 << 10
	minSegmentSize = 16 << 10
)

// ErrTooLarge is wrapped by Append's error for a record above MaxRecord.
var ErrTooLarge = errors.New("record too large for the log")

// ErrNoSpace is wrapped by the error of an append that finds no space. The file system has none for
// another segment, and the allocated space is reserved for urgent records or used up. The record is
// not in the log, and the log has not failed. It accepts records again once there is space; see
// Options.OnSpace.
var ErrNoSpace = errors.New("no space for the log on the file system: make room, the log resumes by itself within a second")

// Record is one entry of the log.
type Record struct {
	LSN   storage.LSN
	Group storage.GroupID
	// Last holds the low 32 bits of what the group's last message sequence will be once this record
	// is applied. It is a prediction made when the record was appended; see Log.SetLast.
	Last uint32
	// Data is immutable and stays valid for as long as it is referenced.
	Data []byte
	// Tag is the value passed to Append. It is nil in Replay.
	Tag any
}

// Options configures a log. FS and Dir are required.
type Options struct {
	FS  vfs.FS
	Dir string // used only by the log; created if needed
	// SegmentSize is the maximum size of a preallocated segment in bytes; default 64 MiB, at least
	// 16 KiB. Segments start at 2 MiB and grow under load. They shrink, down to 1 MiB, to stay
	// within 1/32 of the free disk space.
	SegmentSize int64
	// Reserve is the number of preallocated segments kept for urgent records (AppendUrgent,
	// AppendLazy) on a full disk. The default is 2; a negative value means none.
	Reserve int
	// KeepFree is the number of bytes that the log leaves free on the file system when it allocates
	// a segment. Only the segments reserved for urgent records may take that space. Checkpoints and
	// other work that frees space need it.
	KeepFree int64
	// OnSpace, if set, is called with true when there is no space for another segment, and with
	// false when there is again. In between, Append fails with ErrNoSpace once the segments outside
	// the reserve are used up. Calls come in order, one at a time, without locks held.
	OnSpace func(full bool)
	// StallAfter is how long a write or sync may take before it is reported as a stall; see Stats.
	// The default is 5 s; a negative value disables the reports.
	StallAfter time.Duration
	// SyncInterval is the longest time between writing a record and syncing it. If it is 0, records
	// are synced before OnCommit. Otherwise OnCommit runs right after the write, and a power cut
	// loses the records acknowledged since the last sync.
	SyncInterval time.Duration
	// MaxPending bounds the bytes appended for which OnCommit has not
	// returned yet; Append blocks beyond it. Default 64 MiB.
	MaxPending int64
	// Messages, if set, returns how many message sequences of its group a record uses up. head is
	// the first part passed to Append. Messages is called with locks held. See Log.SetLast.
	Messages func(head []byte) int
	// OnCommit, if set, receives committed records in LSN order, one call at a time. The slice is
	// valid during the call only; Record.Data may be kept. OnCommit must not call Append, Commit,
	// Sync or Close, because they may wait for it to return. It may call AppendLazy and Kick.
	OnCommit func([]Record)
	// OnDurable, if set, is called when Durable advances, one call at a time. If SyncInterval is 0,
	// it runs after OnCommit. Like OnCommit, it must not call Append, Commit, Sync or Close.
	OnDurable func(storage.LSN)
	// OnTrim, if set, is called with the log's new first LSN before Trim removes the earlier
	// records. If it returns an error, the records stay; Trim does not report a full disk as an
	// error. An owner that stores the LSN durably can detect missing segments at the next start;
	// see [Log.Expect].
	OnTrim func(next storage.LSN) error
	// OnFail, if set, is called once, on a goroutine of its own, with the
	// first write or sync error; it wraps storage.ErrFailed.
	OnFail func(error)
	Log    *slog.Logger // default: discard
}

// Stats counts what the log did since Open.
type Stats struct {
	Syncs    uint64        // fdatasync calls for batches
	Batches  uint64        // batches written
	Records  uint64        // records written
	Bytes    uint64        // bytes written, headers and padding included
	LastSync time.Duration // how long the last fdatasync took
	Segments int           // live segments, the active one included
	Spares   int           // preallocated segments ready for use, the reserve included
	Lost     uint64        // records that Open and Replay found to be damaged or missing
	Stall    Stall
}

// Log is an open write-ahead log. Its methods may be called from any goroutine.
//
// The goroutines in Commit and the log's two workers share two roles. The writer writes and syncs a
// commit group, and the applier runs OnCommit. At most one goroutine has each role. A goroutine
// that releases a role while work remains wakes another to take it.
type Log struct {
	o         Options
	logID     [16]byte
	wasClosed bool // see WasClosed; set by Open

	mu         sync.Mutex
	err        error // set once, when the log fails or is closed
	closing    bool
	running    bool           // Open has finished
	next       storage.LSN    // LSN of the next record
	pend       *commitGroup   // the commit group that new records are appended to
	newest     *commitGroup   // the newest commit group that has records
	inflight   *commitGroup   // the commit group that is being written
	applyQ     []*commitGroup // written commit groups that wait for OnCommit, oldest first; OnCommit may be running for the first
	writing    bool
	afterWrite func() // called once, with mu held, when the running write has ended; see betweenWrites
	applying   bool
	unapplied  int64     // bytes appended for which OnCommit has not returned
	blocked    int       // number of appends that wait because MaxPending is exceeded
	space      sync.Cond // signalled when the field unapplied decreases or segment space becomes available
	work       sync.Cond // signalled when a worker has work
	free       sync.Cond // signalled when a goroutine stops writing or applying records; Seal waits on it
	slab       []byte    // large buffer that holds consecutive batches; unused from slabOff on
	slabOff    int
	open       bool // more records can still join the last pending batch
	freeRecs   [][]Record
	lazy       *time.Timer
	lazyArmed  bool
	deferral   *time.Timer // commits the deferred records
	idle       *time.Timer
	idleArmed  bool
	idleSeen   uint64     // value of durable when the idle timer was set
	segs       []*segment // oldest first; the last is the active one
	lastSeqs   lastSeqs

	// Disk space; see space.go.
	plan      plan
	spares    []spareFile
	alloc     sync.Cond // signalled when the allocator has work
	starved   int       // number of appends that wait for a new segment file
	full      error     // error of the last allocation; nil if it succeeded
	usual     int64     // size of the segment files allocated in advance; much smaller files are not reused
	unwritten error     // error of a write that waits for disk space; see writeAt
	fullSince time.Time
	noRetry   bool // the disk was full, so the allocator goroutine pauses until tryAgain is called

	// Only the log's current writer uses the following fields.
	active     *segment
	activeNext storage.LSN // LSN that follows the last batch written
	recorded   uint64      // highest LSN that a header in the active segment records as durable
	nextGap    *Lost       // records missing before the next segment
	pristine   bool        // nothing has been written since Open
	page       page
	perSync    commitsPerSync

	// allocErr is the error that has ended the allocator. Close reads it after that goroutine's end.
	allocErr error

	fileMu  sync.Mutex // held to replace the active file, and to sync it without being the log's writer
	syncErr error      // error of a failed sync, kept because a retry would falsely succeed; guarded by fileMu
	trimMu  sync.Mutex
	// trimBelow is the highest LSN passed to Trim. It is guarded by trimMu.
	trimBelow       storage.LSN
	durMu           sync.Mutex
	reportedDurable storage.LSN // last LSN passed to OnDurable, under durMu
	durable         atomic.Uint64
	written         atomic.Uint64
	applied         atomic.Uint64
	lost            atomic.Uint64
	used            atomic.Int64 // bytes used in the active segment
	length          atomic.Int64 // size of future segments, if the disk has space; see grow
	watch           watchdog

	syncs, batches, records, bytes atomic.Uint64
	lastSync                       atomic.Int64

	dirty   chan struct{} // wakes the syncer, if SyncInterval is set
	stop    chan struct{}
	workers sync.WaitGroup
}

func newLog(o Options) *Log {
	l := &Log{o: o, dirty: make(chan struct{}, 1), stop: make(chan struct{})}
	l.space.L, l.work.L, l.free.L, l.alloc.L = &l.mu, &l.mu, &l.mu, &l.mu
	l.watch.init(o.StallAfter, o.Log)
	l.pend = l.newGroup()
	return l
}

// setRecovered records that everything below next has been recovered and synced.
func (l *Log) setRecovered(next storage.LSN) {
	l.next, l.activeNext, l.reportedDurable, l.recorded = next, next, next-1, uint64(next-1)
	l.durable.Store(uint64(next - 1))
	l.written.Store(uint64(next - 1))
	l.applied.Store(uint64(next - 1))
	l.lastSeqs.lastUnknown = next - 1
}

// start makes the last segment active and starts the log's goroutines.
func (l *Log) start() {
	l.active, l.running = l.segs[len(l.segs)-1], true
	l.active.begun = time.Now()
	l.used.Store(l.active.pos)
	l.plan.restart(l.active)
	l.pristine = true
	l.lazy = time.AfterFunc(time.Hour, l.lazyDue)
	l.lazy.Stop()
	l.deferral = time.AfterFunc(time.Hour, l.Kick)
	l.deferral.Stop()
	l.idle = time.AfterFunc(time.Hour, l.summaryDue)
	l.idle.Stop()
	for range 2 { // start two workers, so that one can write while the other runs OnCommit
		l.workers.Go(l.worker)
	}
	l.workers.Go(l.allocator)
	if l.o.SyncInterval > 0 {
		l.workers.Go(l.syncer)
	}
}

// usable returns an error if the log has failed or is closing.
func (l *Log) usable() error {
	if l.err != nil {
		return l.err
	}
	if l.closing {
		return storage.ErrClosed
	}
	return nil
}

// fail stops the log permanently with its first error.
func (l *Log) fail(err error) {
	if l.err != nil {
		return
	}
	l.err = fmt.Errorf("%w: log %s: %w", storage.ErrFailed, l.o.Dir, err)
	l.wakeAll()
	if l.o.OnFail != nil {
		go l.o.OnFail(l.err)
	}
}

// wakeAll wakes every waiting goroutine, so that each notices that l.err is set.
func (l *Log) wakeAll() {
	l.pend.cond.Broadcast()
	if l.inflight != nil {
		l.inflight.cond.Broadcast()
	}
	if l.newest != nil {
		l.newest.cond.Broadcast()
	}
	for _, g := range l.applyQ {
		g.cond.Broadcast()
	}
	l.space.Broadcast()
	l.work.Broadcast()
	l.free.Broadcast()
	l.alloc.Broadcast()
}

// Durable returns the LSN up to which records are on stable storage.
func (l *Log) Durable() storage.LSN { return storage.LSN(l.durable.Load()) }

// Written returns the LSN up to which records have been handed to the
// operating system. Unless SyncInterval is set it equals Durable.
func (l *Log) Written() storage.LSN { return storage.LSN(l.written.Load()) }

// Applied returns the LSN up to which OnCommit has returned.
func (l *Log) Applied() storage.LSN { return storage.LSN(l.applied.Load()) }

// Appended returns the LSN of the last record appended.
func (l *Log) Appended() storage.LSN {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.next - 1
}

// Unapplied returns how many records have been appended for which OnCommit has
// not returned.
func (l *Log) Unapplied() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return uint64(l.next-1) - l.applied.Load()
}

// Size returns the bytes that records take in the log's segments. It excludes the unused part of
// the active segment, and the spare files.
func (l *Log) Size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.used.Load()
	for _, s := range l.segs[:len(l.segs)-1] {
		n += s.size
	}
	return n
}

// Oldest returns the LSN of the oldest record held, or of the next one if none.
func (l *Log) Oldest() storage.LSN {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.segs[0].hdr.first
}

// Newest returns the first LSN of the active segment.
func (l *Log) Newest() storage.LSN {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.segs[len(l.segs)-1].hdr.first
}

// Stats returns the counters.
func (l *Log) Stats() Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	return Stats{
		Syncs: l.syncs.Load(), Batches: l.batches.Load(), Records: l.records.Load(), Bytes: l.bytes.Load(),
		LastSync: time.Duration(l.lastSync.Load()), Segments: len(l.segs), Spares: len(l.spares),
		Lost: l.lost.Load(), Stall: l.watch.stall(),
	}
}
