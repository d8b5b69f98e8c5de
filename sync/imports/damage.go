package imports

import (
	"cmp"
	"math"
	"slices"
	"sync"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/origin"
	"petiole/storage"
)

// maxLostSpans bounds grant.Lost.
const maxLostSpans = 64

// lostSpans returns the value of grant.Lost for a hub's stream. It joins the oldest ranges if there
// are too many, so an edge may count too much.
func lostSpans(st *jetstream.Stream) (list [][2]uint64) {
	all := st.Lost(0)
	for i, span := range all {
		n := len(list)
		tooMany := len(all)-i >= maxLostSpans
		if n > 0 && (tooMany || span.First <= list[n-1][1]+1) {
			list[n-1][1] = max(list[n-1][1], span.Last)
		} else {
			list = append(list, [2]uint64{span.First, span.Last})
		}
	}
	return list
}

// lostAll reports whether damage has left a hub's stream no message up to through, as when it has lost its file. Its
// epochs are then gone too, and an import continues without them, because a rebuild would discard its messages.
func lostAll(through uint64, lost []storage.Span, st *storage.State) bool {
	return len(lost) > 0 && lost[0].First <= through && through <= lost[len(lost)-1].Last && through < st.First
}

// lost returns the sequences that the hub's stream has lost to damage, in ascending order.
func (g *grant) lost() (list []storage.Span) {
	end := uint64(0)
	for _, span := range g.Lost[:min(len(g.Lost), maxLostSpans)] {
		if end < span[0] && span[0] <= span[1] && span[1] < math.MaxUint64 {
			list = append(list, storage.Span{First: span[0], Last: span[1]})
			end = span[1]
		}
	}
	return list
}

// spare changes the removals of b, so that the import keeps what the hub has lost to damage. It may have the
// only intact copies. The caller holds mu.
func (f *edgeFeed) spare(b *origin.Batch) {
	if len(f.hubLost) == 0 {
		f.search.kept = nil
		return
	}
	removed := removals(b)
	spared := f.sparedSpans()
	kept := slices.Concat(without(f.search.kept, removed), removed)
	slices.SortFunc(kept, func(a, b storage.Span) int { return cmp.Compare(a.First, b.First) })
	f.search.kept = within(kept, spared)
	if f.holds(f.search.kept) > 0 {
		holdsNone := func(s storage.Span) bool { return f.holds([]storage.Span{s}) == 0 }
		b.First = 0
		b.Drop = slices.DeleteFunc(without(removed, spared), holdsNone)
	}
	if !f.stream.SharedConfig().ImportsBucket() && f.holds(spared) > 0 { // only a key's new value replaces the lost one
		for i := range b.Msgs {
			b.Msgs[i].Floor = 0
		}
	}
}

// sparedSpans returns the hub's losses that would still be in its stream. A loss has expired once the hub has removed a
// later message from the stream's beginning. In a bucket without max_age that shows nothing, unless it is empty.
func (f *edgeFeed) sparedSpans() []storage.Span {
	cfg := f.stream.SharedConfig()
	if cfg.ImportsBucket() && cfg.Import.MaxAge == 0 && f.batch.bytes > 0 {
		return f.hubLost
	}
	return slices.DeleteFunc(slices.Clone(f.hubLost), func(s storage.Span) bool { return s.Last+1 < f.batch.first })
}

// holds returns the number of the import's messages in spans.
func (f *edgeFeed) holds(spans []storage.Span) (n uint64) {
	if len(spans) > 0 {
		_ = f.stream.View(func(store storage.Store, _ sync.Locker) error { // a store that cannot be opened takes no batch either
			n = store.NumIn(storage.Filter{}, spans)
			return nil
		})
	}
	return n
}

// without returns the parts of list that are not in other. The spans of both ascend.
func without(list, other []storage.Span) (rest []storage.Span) {
	for _, s := range list {
		for _, o := range other {
			if o.Last < s.First || o.First > s.Last {
				continue
			}
			if o.First > s.First {
				rest = append(rest, storage.Span{First: s.First, Last: o.First - 1})
			}
			s.First = o.Last + 1
		}
		if s.First <= s.Last {
			rest = append(rest, s)
		}
	}
	return rest
}

// within returns the parts of list that are also in other.
func within(list, other []storage.Span) []storage.Span { return without(list, without(list, other)) }

// noteKept records how many messages the import has that the hub has lost, and returns that number.
func (f *edgeFeed) noteKept() uint64 {
	f.mu.Lock()
	kept := f.holds(f.search.kept)
	f.mu.Unlock()
	e := f.edge
	e.mu.Lock()
	defer e.mu.Unlock()
	state := e.importOf(f.req.Config.Name)
	if kept > state.kept {
		e.o.Log.Warn("an import keeps messages that the hub has lost to damage; restore the hub's stream, or publish them again", "stream", f.req.Config.Name, "messages", kept)
	}
	state.kept = kept
	return kept
}

// countHubDamage reports the messages that the hub has lost, and that b removes because they have expired.
func (f *edgeFeed) countHubDamage(b *origin.Batch) error {
	if len(f.hubLost) == 0 || f.stream.Hidden() || f.replicated() {
		return nil
	}
	if spans := within(removals(b), f.hubLost); f.holds(spans) > 0 {
		return f.stream.Import().CountHubDamage(spans)
	}
	return nil
}

// removals returns the sequences that b removes by its fields First and Drop.
func removals(b *origin.Batch) []storage.Span {
	if b.First <= 1 {
		return b.Drop
	}
	below := []storage.Span{{First: 1, Last: b.First - 1}}
	return append(below, without(b.Drop, below)...)
}

// markDamage makes an import that has lost messages unusable, so that it is rebuilt. It reports whether
// it has succeeded.
func (e *Edge) markDamage(st *jetstream.Stream) bool {
	marked, err := st.Import().MarkDamage()
	if marked {
		e.o.Log.Warn("an import is read again from the start; clients see the old copy until the new one is complete", "stream", st.SharedConfig().Name, "reason", "it is damaged")
		e.wake.Wake() // prune ends its feed
	}
	return err == nil
}
