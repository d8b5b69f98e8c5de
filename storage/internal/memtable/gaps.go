package memtable

import (
	"maps"
	"math/bits"
	"slices"

	"petiole/storage"
)

// Gaps returns the sequences in [from, to] that hold no message; see storage.Store.
func (t *Table) Gaps(from, to uint64) []storage.Span {
	t.mu.RLock()
	defer t.mu.RUnlock()
	from, to = max(from, t.first), min(to, t.last)
	if t.msgs == 0 || from > to {
		return nil
	}
	return t.gaps.runs(from, to)
}

// runs returns the ranges of sequences without messages in [from, to], in ascending order. Its cost
// depends on the number of bitmap pages, not of sequences.
func (g *gapSet) runs(from, to uint64) (runs []storage.Span) {
	add := func(first, last uint64) {
		first, last = max(first, from), min(last, to)
		if first > last {
			return
		}
		if n := len(runs); n > 0 && runs[n-1].Last+1 == first {
			runs[n-1].Last = last
			return
		}
		runs = append(runs, storage.Span{First: first, Last: last})
	}
	i, _ := g.span(from)
	for _, no := range slices.Sorted(maps.Keys(g.pages)) {
		base := no << pageShift
		// Add the spans that start before this bitmap page. A span is at least as long as a page,
		// so it lies entirely before or after the page's set bits.
		for ; i < len(g.spans) && g.spans[i].First < base; i++ {
			add(g.spans[i].First, g.spans[i].Last)
		}
		for w, word := range g.pages[no].Bits {
			for at := base + uint64(w)*64; word != 0; {
				skip := bits.TrailingZeros64(word)
				n := bits.TrailingZeros64(^(word >> skip))
				add(at+uint64(skip), at+uint64(skip+n)-1)
				at += uint64(skip + n)
				word >>= skip + n // a shift by 64 gives 0
			}
		}
	}
	for ; i < len(g.spans); i++ {
		add(g.spans[i].First, g.spans[i].Last)
	}
	return runs
}
