package feed

import (
	"slices"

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
		if n := len(list); n > 0 && (len(all)-i >= maxLostSpans || span.First <= list[n-1][1]+1) {
			list[n-1][1] = max(list[n-1][1], span.Last)
		} else {
			list = append(list, [2]uint64{span.First, span.Last})
		}
	}
	return list
}

// lost returns the sequences that the hub's stream has lost to damage.
func (g *grant) lost() (list []storage.Span) {
	for _, span := range g.Lost[:min(len(g.Lost), maxLostSpans)] {
		list = append(list, storage.Span{First: span[0], Last: span[1]})
	}
	return list
}

// countHubDamage reports the messages that b removes because the hub has lost them.
func (f *edgeFeed) countHubDamage(b *origin.Batch) error {
	if len(f.hubLost) == 0 || f.stream.Hidden() {
		return nil
	}
	first := max(b.First, 1)
	var spans []storage.Span
	for i, removed := range slices.Concat([]storage.Span{{First: 1, Last: first - 1}}, b.Drop) {
		if i > 0 {
			removed.First = max(removed.First, first)
		}
		for _, lost := range f.hubLost {
			if both := (storage.Span{First: max(removed.First, lost.First), Last: min(removed.Last, lost.Last)}); both.First <= both.Last {
				spans = append(spans, both)
			}
		}
	}
	if len(spans) == 0 {
		return nil
	}
	return f.edge.o.Engine.CountHubDamage(f.stream, spans)
}

// markDamage makes an import that has lost messages unusable, so that it is rebuilt. It reports whether
// it has succeeded.
func (e *Edge) markDamage(st *jetstream.Stream) bool {
	marked, err := st.MarkDamage()
	if marked {
		e.o.Log.Warn("an import is read again from the start; clients see the old copy until the new one is complete", "stream", st.SharedConfig().Name, "reason", "it is damaged")
		e.wake.Wake() // prune ends its feed
	}
	return err == nil
}
