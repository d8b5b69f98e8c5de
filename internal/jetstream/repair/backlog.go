package repair

import (
	"slices"
	"sync"

	"petiole/storage"
	"petiole/storage/wal"
)

// Backlog tracks the log records that an offline stream has not applied, until they are applied or
// moved to the stream's spill file. Records from before the stream went offline are read from the
// log. Later ones are also kept in memory, so the log need not be read for them.
type Backlog struct {
	mu      sync.Mutex
	from    storage.LSN // the oldest record that the log must keep for the stream; 0 if there is none
	upTo    storage.LSN // the last LSN that must be read from the log; later records are in the field records
	records []wal.Record
}

// Begin starts the backlog when the stream goes offline. The argument holds is the oldest log
// record that the stream needs, or 0 if it needs none. last is the LSN of the last committed
// record. rest lists the records that are committed but not applied.
func (b *Backlog) Begin(holds, last storage.LSN, rest []wal.Record) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.from, b.upTo = holds, last
	if len(rest) == 0 {
		return
	}
	b.records = slices.Clone(rest)
	for i := range b.records {
		b.records[i].Tag = nil // drop the tag: the applier responds to the proposer, which must not get a second response
	}
	b.upTo, b.from = rest[0].LSN-1, storage.Earlier(holds, rest[0].LSN)
}

// Add adds a record that is committed while the stream is offline.
func (b *Backlog) Add(r *wal.Record) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.records = append(b.records, wal.Record{LSN: r.LSN, Group: r.Group, Last: r.Last, Data: r.Data})
	if b.from == 0 {
		b.from, b.upTo = r.LSN, r.LSN-1
	}
}

// Hold makes the log keep the stream's records starting at lsn.
func (b *Backlog) Hold(lsn storage.LSN) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.from = storage.Earlier(b.from, lsn)
}

// Holds returns the first log record that the stream needs, or 0 if it needs none.
func (b *Backlog) Holds() storage.LSN {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.from
}

// InLog discards the records held in memory, and notes that all records through the LSN last must
// be read from the log.
func (b *Backlog) InLog(last storage.LSN) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.upTo, b.records = last, nil
}

// All returns the range of LSNs to read from the log, and the records in memory that follow it.
func (b *Backlog) All() (from, upTo storage.LSN, records []wal.Record) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.from, b.upTo, slices.Clip(b.records)
}

// Parked is called after a result of All has been written to the stream's spill file: its whole LSN
// range, and its first n records. The log need not keep those records any more.
func (b *Backlog) Parked(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.records, b.from = b.records[n:], 0
	if len(b.records) > 0 {
		b.from, b.upTo = b.records[0].LSN, b.records[0].LSN-1
	}
}
