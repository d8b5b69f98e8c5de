package sink

import (
	"context"
	"crypto/sha256"
	"time"

	"petiole/internal/nats/wire"
	"petiole/storage"
)

// This file has the contract of a table that takes erasures, and tells which messages its marks concern. It does no I/O.

// Eraser is a [Recorder] whose records can be marked as erased. The methods follow Open. After [ErrForgets] and
// [ErrNoRecords] the table still takes rows.
type Eraser interface {
	Table
	Recorder
	// Mark marks all records of the rows that were changed with a reason. by is the caller's login.
	Mark(ctx context.Context, reason, by string) error
	// Scope describes the rows that were changed with a reason.
	Scope(ctx context.Context, reason string) (Scope, error)
	// Marks returns all marks.
	Marks(ctx context.Context) (*ErasedRows, error)
	// Searcher returns a reader of the table that needs no closing.
	Searcher() Searcher
	// Adopt gives the reason to those of the keys that have a record, and returns how many lacked it. A row without one
	// may still name the customer in a form that the search misses.
	Adopt(ctx context.Context, reason, by string, keys []Row) (uint64, error)
	// Amend adds to the marked records the original of a row that had changed before its first record.
	// There is at least one message.
	Amend(ctx context.Context, rows []Row) error
	// MarkCopies marks messages that have no row because they repeat an erased one. There is at least one.
	MarkCopies(ctx context.Context, rows []Row) error
}

// Scope describes the rows that were changed with one reason.
type Scope struct {
	Rows     uint64 `json:"rows"`
	Messages uint64 `json:"messages"`           // those of the rows, and the copies that the sink has found so far
	Unmarked uint64 `json:"unmarked,omitempty"` // the rows that no erasure covers yet
	// Edges is sorted by name. The name is empty for rows that have none.
	Edges []EdgeCopies `json:"edges,omitempty"`
	// Changed is the time of the reason's latest change.
	Changed time.Time `json:"changed,omitzero"`
	// Version is the present [ErasedRows.Version].
	Version string `json:"version,omitempty"`
}

// EdgeCopies describes the messages that one edge or site has exported.
type EdgeCopies struct {
	Edge   string    `json:"edge"`
	Latest time.Time `json:"latest"` // by the edge's clock, cut to microseconds
	// Stored is the latest of their timestamps in the hub's stream, or a later time.
	Stored time.Time `json:"stored"`
}

// ErasedRows has what a table says about all its erased rows. The zero value has none.
type ErasedRows struct {
	// Version changes whenever a row gets a mark or loses it.
	Version string
	// Rows counts the erased rows of each reason.
	Rows map[string]uint64

	ids          map[int64][][16]byte // by the row's time, in Unix microseconds
	fingerprints map[[sha256.Size]byte]bool
}

// Add adds a marked record. fingerprint is its digest of the subject and Nats-Msg-Id, or nil.
func (k *ErasedRows) Add(at time.Time, id [16]byte, fingerprint []byte) {
	put(&k.ids, at.UnixMicro(), append(k.ids[at.UnixMicro()], id))
	if len(fingerprint) == sha256.Size {
		put(&k.fingerprints, [sha256.Size]byte(fingerprint), true)
	}
}

func (k *ErasedRows) empty() bool { return len(k.ids) == 0 }

// Names reports whether a mark has the message's key.
func (k *ErasedRows) Names(m *storage.Message) bool {
	from := originOf(m.Header)
	for _, id := range k.ids[from.timeOf(m).UnixMicro()] {
		if id == idOf(m, &from) {
			return true
		}
	}
	return false
}

// Suspects reports whether the message may be a copy of a marked one. Only the table can compare the payloads.
func (k *ErasedRows) Suspects(m *storage.Message) bool {
	if len(k.fingerprints) == 0 {
		return false
	}
	fingerprint, ids := fingerprintOf(m)
	if ids != 1 {
		return ids > 1 // the digest of a list depends on how the table prints it
	}
	return k.fingerprints[fingerprint]
}

// addOriginal makes the copies of a marked message suspects. Its row may have lost the Nats-Msg-Id before its first record.
func (k *ErasedRows) addOriginal(m *storage.Message) {
	if fingerprint, ids := fingerprintOf(m); ids > 0 {
		put(&k.fingerprints, fingerprint, true)
	}
}

// fingerprintOf returns the [Fingerprint] for the last Nats-Msg-Id of a message, and how many it has.
func fingerprintOf(m *storage.Message) (_ [sha256.Size]byte, ids int) {
	var id []byte
	for key, value := range wire.Headers(m.Header) {
		if string(key) == "Nats-Msg-Id" {
			id = value
			ids++
		}
	}
	return Fingerprint(text([]byte(m.Subject)), text(id)), ids
}

// Fingerprint returns the digest of a row's subject and Nats-Msg-Id, as a record has it.
func Fingerprint(subject, id string) [sha256.Size]byte {
	return sha256.Sum256([]byte(subject + " " + id))
}
