// Package journal owns a node's write-ahead log. It opens, replays, scans and trims the log. It
// also records two things in the meta database: the LSN at which the log must begin, and the
// version of the state machine's rules by which each part of the log is replayed. It cannot append:
// records go in only through the [ordering.Log] that Open returns.
package journal

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/loss"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/wal"
)

// Journal is the local log. It is unusable before Open, except where a method says otherwise.
type Journal struct {
	log     *slog.Logger
	space   *space.Space
	closing func() bool
	budget  int64

	// Set by Open and by recovery, then immutable.
	wal         *wal.Log
	meta        *metadb.DB
	dir         string
	segmentSize int64
	lost        loss.Records

	rules      atomic.Pointer[ruleStarts]
	rulesMu    sync.Mutex // held to save rules
	rulesSaved bool       // the meta database has rules

	applied atomic.Uint64

	trimMu sync.Mutex // held to block trimming; after recovery it also guards the field start
	start  loss.Start
}

// New returns a journal for a log of at most budget bytes.
func New(log *slog.Logger, room *space.Space, budget int64, closing func() bool) *Journal {
	return &Journal{log: log, space: room, budget: budget, closing: closing}
}

// Open opens the log. It overrides the fields of o that concern disk space and trimming.
// New records are applied by the rules latest.
func (j *Journal) Open(meta *metadb.DB, latest stream.Rules, o wal.Options) (ordering.Log, error) {
	j.meta, j.dir, j.segmentSize = meta, o.Dir, o.SegmentSize
	if err := j.loadRules(latest); err != nil {
		return nil, err
	}
	o.MaxPending = min(64<<20, j.budget/8) // proposals that are not written yet may take this many bytes in addition to the log's budget
	o.OnSpace, o.KeepFree, o.OnTrim, o.Log = j.space.OnLog, space.LowWater, j.saveStart, j.log
	if err := j.space.With(func() (err error) { j.wal, err = wal.Open(o); return err }); err != nil {
		return nil, err
	}
	if err := j.loadStart(); err != nil {
		return nil, err
	}
	return ordering.NewLocal(j.wal), nil
}

// Close closes the log, if it is open.
func (j *Journal) Close() error {
	if j.wal == nil {
		return nil
	}
	return j.wal.Close()
}

// Oldest returns the LSN of the log's oldest record, or 0 before Open is called.
func (j *Journal) Oldest() storage.LSN {
	if j.wal == nil {
		return 0
	}
	return j.wal.Oldest()
}

// Written returns the LSN of the log's last record, or 0 before Open is called.
func (j *Journal) Written() storage.LSN {
	if j.wal == nil {
		return 0
	}
	return j.wal.Written()
}

// Size returns the log's size in bytes.
func (j *Journal) Size() int64 { return j.wal.Size() }

// Stats returns the log's counters.
func (j *Journal) Stats() wal.Stats { return j.wal.Stats() }

// Segments returns the log as the interface through which the eraser overwrites segments.
func (j *Journal) Segments() erasure.Log { return j.wal }

// WAL returns the log, so that a backup can read it.
func (j *Journal) WAL() *wal.Log { return j.wal }

// Applied returns the LSN of the last record that the engine has applied.
func (j *Journal) Applied() storage.LSN { return storage.LSN(j.applied.Load()) }

// SetApplied sets the value that Applied returns.
func (j *Journal) SetApplied(lsn storage.LSN) { j.applied.Store(uint64(lsn)) }

// Trim calls needed to get the oldest LSN that must be kept, and recycles the log's records below
// it.
func (j *Journal) Trim(needed func() storage.LSN) error {
	j.trimMu.Lock()
	defer j.trimMu.Unlock()
	return j.wal.Trim(needed())
}

// Hold calls fn with the oldest LSN, and blocks trimming until fn returns.
func (j *Journal) Hold(fn func(oldest storage.LSN)) {
	j.trimMu.Lock()
	defer j.trimMu.Unlock()
	fn(j.wal.Oldest())
}

// Scan reads the log between the LSNs from and upTo. It calls fn for each record with the group ID
// g, the callback lost for each gap, and the callback note for each segment summary.
func (j *Journal) Scan(g storage.GroupID, from, upTo storage.LSN, lost func(*wal.Lost), fn func(*wal.Record) error, note func(*wal.SegmentSummary)) error {
	missing := j.lost.Of(g, from)
	j.trimMu.Lock()
	defer j.trimMu.Unlock()
	var failed error
	info, err := wal.ScanSummaries(j.dir, func(r wal.Record) error {
		if r.LSN > upTo {
			return errScanned
		}
		if r.Group == g && r.LSN >= from {
			missing.Through(r.LSN, lost)
			failed = fn(&r)
			if failed != nil {
				return errScanned
			}
		}
		return nil
	}, func(n *wal.SegmentSummary) error {
		if n.Next > upTo+1 {
			return errScanned
		}
		if n.Next > from {
			missing.Through(n.Next-1, lost)
			note(n)
		}
		return nil
	})
	if failed != nil {
		return failed
	}
	if err != nil && err != errScanned {
		return fmt.Errorf("reading the log: %w", err)
	}
	missing.Through(upTo, lost)
	if info != nil && len(info.Damage) > 0 {
		j.log.Error("the log is damaged: records of a stream may be missing", "group", g, "err", errors.Join(info.Damage...))
	}
	return nil
}

var errScanned = errors.New("scanned")
