package loss

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/wal"
)

// Sequences determines, while a stream's records are replayed, which sequences lost records have
// used. An acknowledged message may have had such a sequence, so no other message may get it:
//
//	log     1 2 3 ░ ░ ░ 7 8     ░: lost records of an unknown stream
//	stream  1 2 3       7 8     skips 3 sequences: the record of 7 has its sequence
//	log     1 2 3 ░ ░ ░ S 8     S: Skip, logged by the recovery that found the loss
//
// Each record's header has its stream's last sequence (see [wal.Log.SetLast]). If no record of the
// stream follows, the next segment summary has it. If there is neither, the stream skips the most
// sequences that can have been lost.
//
// The zero value means that nothing is lost.
type Sequences struct {
	skip uint64      // the number of sequences that may be lost after the stream's last one
	open bool        // the log may have lost records between the last applied record and the next one
	from storage.LSN // the first record that may be lost
}

// Open reports whether the log may have lost records between the last applied record and the next
// one.
func (q *Sequences) Open() bool { return q.open }

// Missing returns the number of sequences that lost records may have used and that are not skipped
// yet.
func (q *Sequences) Missing() uint64 { return q.skip }

// Lose records that the log has lost the records l. Those starting at the LSN from may have
// belonged to this stream. last is the stream's last sequence, and configs are the configurations
// that it may have had.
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

// Note uses a log segment's summary to refine the estimate of how many sequences were lost. last is
// the last sequence of the stream with group ID g. A later record may refine the estimate further.
func (q *Sequences) Note(n *wal.SegmentSummary, g storage.GroupID, last uint64) {
	if !q.open {
		return
	}
	if then, ok := n.Last(g); ok {
		q.skip = ahead(then, last)
	} else if q.from >= n.CompleteFrom {
		q.skip = 0 // the summary covers the lost records and does not list this stream, so none of them was the stream's
	}
}

// Before returns the number of sequences to skip before a record is applied. The number is exact if
// the record's header has the stream's last sequence. Otherwise it is an upper bound.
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

// Settle records that a Skip record has been applied. That record has skipped the lost sequences,
// so none remain to be skipped.
func (q *Sequences) Settle() { q.skip, q.open = 0, false }

// ahead returns how far a sequence is ahead of the sequence last. The log stores only the low 32
// bits of a sequence, and half holds those bits.
func ahead(half uint32, last uint64) uint64 { return uint64(max(0, int32(half-uint32(last)))) }
