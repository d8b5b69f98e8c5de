package memtable

import (
	"slices"

	"petiole/storage"
)

// maxTotals is how many results of long counts a table keeps. Each costs every message one comparison with its filter.
const maxTotals = 4

// total is the number of all messages that a filter selects.
type total struct {
	filter storage.Filter
	n      uint64
}

// totals are the results of the latest long counts, oldest first. They follow the table's changes, so a program that
// creates its consumer again and again pays for one count. The table's lock guards them.
type totals []total

func (ts totals) index(f storage.Filter) int {
	_, named := f.Name()
	return slices.IndexFunc(ts, func(t total) bool { return !named && slices.Equal(t.filter.Patterns, f.Patterns) })
}

func (ts *totals) keep(f storage.Filter, n uint64) {
	if _, named := f.Name(); named || ts.index(f) >= 0 {
		return
	}
	if len(*ts) == maxTotals {
		*ts = slices.Delete(*ts, 0, 1)
	}
	*ts = append(*ts, total{storage.Filter{Patterns: slices.Clone(f.Patterns)}, n})
}

// note is like [counters.note].
func (ts *totals) note(s *subj, delta int64) {
	if s == nil {
		*ts = nil
	}
	for i := range *ts {
		if t := &(*ts)[i]; t.filter.Match(s.name) {
			t.n += uint64(delta)
		}
	}
}

// knownCount returns the number of messages in span that f selects, if a total gives that.
func (t *Table) knownCount(f storage.Filter, span storage.Span) (n uint64, known bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	switch i := t.totals.index(f); {
	case i < 0:
		return 0, false
	case t.totals[i].n == t.msgs:
		return t.existingIn(span), true
	default:
		return t.totals[i].n, span.First <= t.first && span.Last >= t.last
	}
}
