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

// Every start finds the same damage in the log, but may estimate its extent differently. So the
// first start settles the loss: each affected stream logs a [command.Skip] with its next sequence,
// and refuses messages until then. Later replays follow that record.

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

// replay skips the sequences of lost records, then applies rec. The caller holds the lock.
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

// keepsSequences reports whether the stream need not skip any sequences for lost log records, given
// that the next intact record is of kind next. That holds for a mirror: its sequences are its
// origin's, so it just fetches the lost messages again. But if the next record is a publish, the
// stream stopped being a mirror in one of the lost records.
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

// ApplySummaryLocked uses a segment summary to determine the sequences of the lost records.
func (r *Replica) ApplySummaryLocked(n *wal.SegmentSummary) {
	r.missing.Note(n, r.Group, r.Store.State().Last)
}

// Unsettled reports whether the stream has lost records that no Skip command covers yet. It takes
// no lock.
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

// Lost returns the known sequences lost to damage, ascending, starting at from.
func (r *Replica) Lost(from uint64) []storage.Span {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lost.From(from)
}

// addLost records sequences lost to damage. The caller holds the lock.
func (r *Replica) addLost(span storage.Span, found time.Time) {
	r.lost.Add(span, found)
	r.markDirty()
}

// noteSkipped records and logs the sequences of lost records. The caller holds the lock.
func (r *Replica) noteSkipped(span storage.Span, found time.Time) {
	r.addLost(span, found)
	r.env.Damage.LostMsgs.Add(span.Len())
	r.env.Log.Error("the log lost records that may have held messages of a stream; their sequences are skipped",
		"stream", r.ID.String(), "first", span.First, "last", span.Last)
}
