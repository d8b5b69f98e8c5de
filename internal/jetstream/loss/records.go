// Package loss accounts for what damage has taken of the log and of streams: which records, how
// many messages they can have had, and which sequences therefore nothing else may get. It decides,
// and does nothing.
package loss

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/batch"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/wal"
)

// Records are those that the log cannot give back, in its order.
type Records []wal.Lost

// Add takes in what was lost behind all that is known. What follows directly, and is of the
// same kind, becomes one with it.
func (r *Records) Add(l wal.Lost) {
	if n := len(*r); n > 0 {
		before := &(*r)[n-1]
		if before.Last+1 == l.First && before.Group == l.Group && before.Kind == l.Kind && !l.Uncertain && !before.Uncertain {
			before.Last = l.Last
			return
		}
	}
	*r = append(*r, l)
}

// Of returns what may have been a group's, for who reads its records from one position on.
func (r Records) Of(g storage.GroupID, from storage.LSN) *Reader { return &Reader{r, g, from} }

// Reader tells what was lost between the records that somebody reads.
type Reader struct {
	left  Records
	group storage.GroupID
	from  storage.LSN
}

// Through calls lost for what may be missing up to a record, and was not told before.
func (r *Reader) Through(upTo storage.LSN, lost func(*wal.Lost)) {
	for len(r.left) > 0 && r.left[0].First <= upTo {
		if l := &r.left[0]; l.Last >= r.from && (l.Group == 0 || l.Group == r.group) {
			lost(l)
		}
		r.left = r.left[1:]
	}
}

const (
	// maxIngest is how many messages one Ingest has at most: edges send 64 KiB at once.
	maxIngest = 1 << 16
	// minMessage is how many octets a message takes in the log at least: two times and
	// some lengths. leastRecord is one that comes alone, with the record's header.
	minMessage = 12
	minRecord  = minMessage + 17
)

// StoresMessages reports whether a record may store messages.
func StoresMessages(k command.Kind) bool {
	return k == command.KindPublish || k == command.KindFast || k == command.KindBatch || k == command.KindIngest || k == command.KindAnnotated
}

// MaxMessages returns how many sequences lost records can have had of a stream with that
// configuration.
func MaxMessages(l *wal.Lost, cfg *api.StreamConfig) uint64 {
	each := uint64(1)
	switch {
	case cfg.Metadata[api.MetaIngest] == "true":
		each = maxIngest
	case cfg.AllowAtomicPublish:
		each = batch.MaxMessages
	}
	room := uint64(l.Room / minMessage)
	if each == 1 {
		room = uint64(l.Room / minRecord)
	}
	if l.Uncertain {
		return room
	}
	n := uint64(l.Last - l.First + 1)
	switch kind := command.Kind(l.Kind); {
	case kind == command.KindPublish, kind == command.KindFast:
		return n
	case kind == command.KindBatch:
		return n * batch.MaxMessages
	case kind == command.KindIngest, kind == command.KindAnnotated:
		return n * maxIngest
	case kind != command.KindInvalid:
		return 0
	case room > 0:
		return min(n*each, room)
	}
	return n * each
}
