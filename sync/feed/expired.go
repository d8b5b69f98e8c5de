package feed

import (
	"petiole/internal/jetstream/origin"
	"petiole/storage"
)

// expiredMark says how far countExpired has counted in a stream. An import without room gets a batch again.
type expiredMark struct {
	uid          [16]byte
	held, unseen uint64 // the next sequences to count of those that the import has, and of those that it skips
}

// countExpired reports the unprocessed messages that the limits of the hub's stream remove with b. A stream
// without limits removes messages only on request, and one with keys replaces them.
func (f *edgeFeed) countExpired(b *origin.Batch) error {
	cfg := f.stream.SharedConfig()
	if im := cfg.Import; im == nil || f.stream.Hidden() || cfg.ImportsKeys() || im.MaxMsgs <= 0 && im.MaxBytes <= 0 && im.MaxAge <= 0 {
		return nil
	}
	next := b.To.Through + 1 // the first sequence that b does not skip
	if len(b.Msgs) > 0 {
		next = b.Msgs[0].Seq
	}
	next = min(next, f.batch.first)
	e, st := f.edge, f.stream.State()
	e.mu.Lock()
	mark := &e.importOf(cfg.Name).expired
	if mark.uid != f.stream.UID() {
		*mark = expiredMark{uid: f.stream.UID()}
	}
	held, skipped := max(mark.held, st.First), max(mark.unseen, st.Last+1)
	mark.held, mark.unseen = max(held, b.First), max(skipped, next)
	e.mu.Unlock()

	var spans []storage.Span
	if st.Msgs > 0 && b.First > held {
		spans = without([]storage.Span{{First: held, Last: b.First - 1}}, f.hubLost)
	}
	var unseen uint64
	if cfg.Mirror.FilterSubject == "" && f.gaps == "" && next > skipped {
		unseen = next - skipped
	}
	return e.o.Engine.CountExpired(f.stream, spans, unseen)
}
