package loss

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/wal"
)

// Sequences finds out, while the log of a stream is replayed, which sequences lost records have
// had. A message that was acknowledged had one, and no other message may get it:
//
//	log     1 2 3 ░ ░ ░ 7 8     ░: lost; whose they were is not known
//	stream  1 2 3       7 8     leaves out 3 sequences: the record of 7 says which it is
//	log     1 2 3 ░ ░ ░ S 8     S: Skip, at the end of the recovery that met it
//
// Each record has its stream's last sequence in its header (see [wal.Log.SetLast]). Where none
// follows, the next note of the log tells (see [wal.SegmentSummary]). Only a stream of which neither
// tells leaves out as many as may have been lost.
//
// The zero value has lost nothing.
type Sequences struct {
	skip uint64      // as many as may have been lost behind the stream's last one
	open bool        // records may be lost before the next one
	from storage.LSN // the first of them
}

// Open reports whether records may be lost before the next one.
func (q *Sequences) Open() bool { return q.open }

// Missing returns how many sequences lost records may have had and are not left out yet.
func (q *Sequences) Missing() uint64 { return q.skip }

// Lose takes note of lost records, of which those from a position on may have been the
// stream's. last is its last sequence, configs are those that it may have had.
func (q *Sequences) Lose(l *wal.Lost, from storage.LSN, last uint64, configs ...*api.StreamConfig) {
	if !q.open {
		q.open, q.from = true, from
	}
	if l.Group != 0 && l.LastSeq != 0 {
		q.skip = ahead(l.LastSeq, last)
		return
	}
	most := uint64(0)
	for _, cfg := range configs {
		most = max(most, MaxMessages(l, cfg))
	}
	q.skip += most
}

// Note takes what a note of the log says of a group whose last sequence is last. A record
// that follows may know more.
func (q *Sequences) Note(n *wal.SegmentSummary, g storage.GroupID, last uint64) {
	if !q.open {
		return
	}
	if then, ok := n.Last(g); ok {
		q.skip = ahead(then, last)
	} else if q.from >= n.CompleteFrom {
		q.skip = 0 // no record of the stream can have been among them
	}
}

// Before returns how many sequences are to be left out before a record is applied. The record
// itself tells, if it was appended when that was known. Else they are as many as may have been.
func (q *Sequences) Before(r *wal.Record, last uint64) uint64 {
	kind := command.KindOf(r.Data)
	if !q.open || kind == command.KindSkip || r.Last == 0 && !StoresMessages(kind) {
		return 0
	}
	skip := q.skip
	if r.Last != 0 {
		skip = ahead(r.Last-uint32(command.Messages(r.Data)), last)
	}
	q.open, q.skip = false, 0
	return skip
}

// Settle says that a Skip has been applied, which knows it.
func (q *Sequences) Settle() { q.skip, q.open = 0, false }

// ahead returns by how many sequences one is ahead of last, of which the log has the lower
// half.
func ahead(half uint32, last uint64) uint64 { return uint64(max(0, int32(half-uint32(last)))) }
