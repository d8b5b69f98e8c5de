package replica

import (
	"fmt"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/loss"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/storage/wal"
)

// If the log is damaged, a stream must skip the sequences that the lost records may have used. Each
// start of the server could estimate these sequences differently. So at the first start, each
// affected stream writes a [command.Skip] that fixes its next sequence, and refuses messages until
// then. Later replays follow that record.

// Replay applies a record read back from the log, unless the replica has it already.
func (r *Replica) Replay(rec *wal.Record) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Memory || rec.LSN <= r.applied {
		return nil
	}
	defer r.measure()
	return r.replay(rec)
}

// replay applies rec. If log records before it were lost, replay first skips the sequences that
// they may have used. The caller holds the lock.
func (r *Replica) replay(rec *wal.Record) error { return r.replayInto(rec, new(stream.Result)) }

func (r *Replica) replayInto(rec *wal.Record, res *stream.Result) error {
	if r.missing.Open() && !r.keepsSequences(command.KindOf(rec.Data)) {
		last := r.Store.State().Last
		if n := r.missing.Before(rec, last); n > 0 {
			if err := r.Store.Skip(last + n); err != nil {
				return fmt.Errorf("stream %q: %w", r.ID.Name, err)
			}
			r.noteSkipped(storage.Span{First: last + 1, Last: last + n}, time.Now())
		}
	}
	r.Machine.SetRules(r.env.Rules(rec.LSN))
	return r.ApplyLocked(rec, res)
}

// keepsSequences reports whether the stream can do without skipping sequences for lost log records.
// next is the kind of the first intact record after the loss. A mirror need not skip any: it uses
// the sequences of the mirrored stream, and just fetches the lost messages again. But if next is a
// publish, one of the lost records has turned the mirror into an ordinary stream, which must skip.
func (r *Replica) keepsSequences(next command.Kind) bool {
	return r.Machine.Config().Mirror != nil && (next == command.KindCopy || !loss.StoresMessages(next))
}

// LoseRecordsLocked registers lost log records that may have belonged to this stream.
func (r *Replica) LoseRecordsLocked(l *wal.Lost) {
	if r.Memory || l.Last <= r.applied || l.Group != 0 && l.Group != r.Group {
		return
	}
	r.unsettled.Store(true)
	from, configs := max(l.First, r.applied+1), []*api.StreamConfig{r.Machine.Config()}
	if rec, ok := r.env.Catalog.Record(uint64(r.Group)); ok { // the catalog may have a later configuration
		configs = append(configs, &rec.Config)
	}
	r.missing.Lose(l, from, r.Store.State().Last, configs...)
	if r.dirtyFrom == 0 {
		r.dirtyFrom = from
	}
}

// ApplySummaryLocked uses the summary of a log segment to determine which of this stream's
// sequences the lost records used.
func (r *Replica) ApplySummaryLocked(n *wal.SegmentSummary) {
	r.missing.Note(n, r.Group, r.Store.State().Last)
}

// Unsettled reports whether log records of the stream were lost, and no Skip command has recorded
// yet which sequences they may have used. It takes no lock.
func (r *Replica) Unsettled() bool { return r.unsettled.Load() }

// Settlement returns the Skip command that permanently records which sequences lost log records may
// have used. It returns nil if none is needed.
func (r *Replica) Settlement() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.unsettled.Load() {
		return nil
	}
	skip := command.Skip{To: r.Store.State().Last, Time: time.Now().UnixNano()}
	if !r.keepsSequences(command.KindSkip) {
		skip.To += r.missing.Missing()
	}
	return skip.AppendTo(nil)
}

// Lost returns the ranges of sequences that are known to be lost to damage, in ascending order. It
// starts at the sequence from.
func (r *Replica) Lost(from uint64) []storage.Span {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lost.From(from)
}

// LostTotal returns how many stored messages the stream has ever lost to damage.
func (r *Replica) LostTotal() loss.Total {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lost.Total()
}

// addLost records stored messages that were lost to damage. The caller holds the lock.
func (r *Replica) addLost(span storage.Span, found time.Time) {
	r.lost.AddStored(span, found)
	r.markDirty()
}

// noteSkipped registers the sequences in span as lost with damaged log records, and writes a log
// message about them. The caller holds the lock.
func (r *Replica) noteSkipped(span storage.Span, found time.Time) {
	r.lost.Add(span, found)
	r.markDirty()
	r.env.Damage.LostMsgs.Add(span.Len())
	r.env.Log.Error("the log lost records that may have held messages of a stream; their sequences are skipped",
		"stream", r.ID.String(), "first", span.First, "last", span.Last)
}
