package repair

import (
	"slices"
	"sync"

	"petiole/storage"
	"petiole/storage/wal"
)

// Backlog tracks the log records that an offline stream has not applied, until they are spilled or
// applied. Records from before the stream went offline are read from the log. Later ones are also
// kept in memory, so the log need not be read for them.
type Backlog struct {
	mu      sync.Mutex
	from    storage.LSN // the first record that the log must keep; 0: none
	upTo    storage.LSN // the last LSN that must be read from the log; records holds the rest
	records []wal.Record
}

// Begin starts the backlog when the stream goes offline. holds is the first record that the stream
// needs (0: none), last is the last committed record, and rest holds the records that are committed
// but not applied.
func (b *Backlog) Begin(holds, last storage.LSN, rest []wal.Record) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.from, b.upTo = holds, last
	if len(rest) == 0 {
		return
	}
	b.records = slices.Clone(rest)
	for i := range b.records {
		b.records[i].Tag = nil // the applier handles the proposer, which must not get a second response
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

// InLog records that all records through last must be read from the log.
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

// Parked records that the log range and the first n records that All returned have been written to
// the stream's spill file. The log need not keep them any more.
func (b *Backlog) Parked(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.records, b.from = b.records[n:], 0
	if len(b.records) > 0 {
		b.from, b.upTo = b.records[0].LSN, b.records[0].LSN-1
	}
}
