// Package loss accounts for what damage has destroyed in the log and in streams: which records are
// lost, how many messages they may have held, and which sequences therefore must not be reused. It
// only calculates: callers act on the results.
package loss

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/batch"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/wal"
)

// Records lists the ranges of lost log records, in log order.
type Records []wal.Lost

// Add appends a loss, which must come after all known ones. It merges adjacent losses of the same
// group and kind.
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

// Of returns a Reader for the losses that may affect the stream with the group ID g, starting at
// the LSN from.
func (r Records) Of(g storage.GroupID, from storage.LSN) *Reader { return &Reader{r, g, from} }

// Reader reports ranges of lost log records in step with a caller that reads the intact records in
// order.
type Reader struct {
	left  Records
	group storage.GroupID
	from  storage.LSN
}

// Through calls lost for each loss that starts at or before upTo and has not been reported yet.
func (r *Reader) Through(upTo storage.LSN, lost func(*wal.Lost)) {
	for len(r.left) > 0 && r.left[0].First <= upTo {
		if l := &r.left[0]; l.Last >= r.from && (l.Group == 0 || l.Group == r.group) {
			lost(l)
		}
		r.left = r.left[1:]
	}
}

const (
	// maxIngest is the most messages that one Ingest record (a batch from an edge) can hold,
	// because edges send at most 64 KiB at once.
	maxIngest = 1 << 16
	// minMessage is the minimum size of a message in the log, in bytes: two timestamps and some
	// lengths. minRecord is the minimum size of a record with a single message, including its
	// header.
	minMessage = 12
	minRecord  = minMessage + 17
)

// StoresMessages reports whether a record may store messages.
func StoresMessages(k command.Kind) bool {
	switch k {
	case command.KindPublish, command.KindFast, command.KindProduced, command.KindBatch, command.KindIngest, command.KindAnnotated, command.KindArrived, command.KindNested, command.KindCopy, command.KindFire, command.KindReduced:
		return true
	}
	return false
}

// MaxMessages returns an upper bound for the number of sequences that the lost records l can have
// used in a stream with the given configuration.
func MaxMessages(l *wal.Lost, cfg *api.StreamConfig) uint64 {
	each := uint64(1)
	switch {
	case cfg.Metadata[api.MetaIngest] == "true":
		each = maxIngest
	case cfg.IsCopy():
		each = command.MaxCopyMsgs
	case cfg.IsDerived():
		each = command.MaxReducedMsgs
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
	case kind == command.KindPublish, kind == command.KindFast, kind == command.KindProduced, kind == command.KindFire:
		return n
	case kind == command.KindBatch:
		return n * batch.MaxMessages
	case kind == command.KindIngest, kind == command.KindAnnotated, kind == command.KindArrived, kind == command.KindNested:
		return n * maxIngest
	case kind == command.KindCopy:
		return n * command.MaxCopyMsgs
	case kind == command.KindReduced:
		return n * command.MaxReducedMsgs
	case kind != command.KindInvalid:
		return 0
	case room > 0:
		return min(n*each, room)
	}
	return n * each
}
