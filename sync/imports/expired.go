package imports

import (
	"slices"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/imports"
	"petiole/internal/jetstream/origin"
	"petiole/storage"
)

// expiredPosition says how far countExpired has counted in a stream. An import without room gets a batch again.
type expiredPosition struct {
	uid          [16]byte
	held, unseen uint64 // the next sequences to count of those that the import has, and of those that it skips
}

// expires reports whether the hub's limits can take unprocessed messages from the import cfg. A stream
// without limits removes messages only on request, and one with keys replaces them.
func expires(cfg *api.StreamConfig) bool {
	im := cfg.Import
	if im == nil || cfg.ImportsKeys() {
		return false
	}
	return im.MaxMsgs > 0 || im.MaxBytes > 0 || im.MaxAge > 0
}

// seesAll reports whether the sequences that the import cfg skips are messages that it would have got. The
// gaps of a hub's mirror count only after an interruption, because its origin may have gaps by design.
func (f *edgeFeed) seesAll(cfg *api.StreamConfig, interrupted bool) bool {
	gapsByDesign := f.gaps == api.GapsSkipped || (f.gaps == api.GapsCopied && !interrupted)
	return cfg.Mirror.FilterSubject == "" && !gapsByDesign
}

// noteExpired records in c what the hub's limits have removed while old was replaced by the hidden import of f.
// known is the last sequence that old has dealt with.
func (f *edgeFeed) noteExpired(c *imports.Continuity, old *jetstream.Stream, known uint64) {
	cfg := f.stream.SharedConfig()
	if !expires(cfg) {
		return
	}
	c.ExpiredBelow = f.batch.first
	if st := f.stream.State(); st.Msgs > 0 { // countExpired sees to those that the new stream still has
		c.ExpiredBelow = min(c.ExpiredBelow, st.First)
	}
	f.edge.mu.Lock()
	mark := f.edge.importOf(cfg.Name).expired
	f.edge.mu.Unlock()
	from := slices.Max(append([]uint64{known}, c.Former...)) + 1
	if mark.uid == old.UID() && known >= old.State().Last {
		from = max(from, mark.unseen)
	}
	if c.Same && c.ExpiredBelow > from && f.seesAll(cfg, true) {
		c.Unseen = c.ExpiredBelow - from
	}
}

// countExpired reports the unprocessed messages that the limits of the hub's stream remove with b.
func (f *edgeFeed) countExpired(b *origin.Batch) error {
	cfg := f.stream.SharedConfig()
	if !expires(cfg) || f.stream.Hidden() {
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
		*mark = expiredPosition{uid: f.stream.UID()}
	}
	held := max(mark.held, st.First)
	skipped := max(mark.unseen, st.Last+1)
	mark.held = max(held, b.First)
	mark.unseen = max(skipped, next)
	e.mu.Unlock()

	var spans []storage.Span
	if st.Msgs > 0 && b.First > held {
		spans = without([]storage.Span{{First: held, Last: b.First - 1}}, f.hubLost)
	}
	var unseen uint64
	if f.seesAll(cfg, b.Oldest > 0) && next > skipped {
		unseen = next - skipped
	}
	return f.stream.Import().CountExpired(spans, unseen)
}
