package feed

import (
	"errors"

	"petiole/storage"
)

// splitInto is the number of parts of a range that differs.
const splitInto = 16

// errDamaged says that an import lacks a message that it has received, and that the hub still has.
var errDamaged = errors.New("the import has lost messages that the hub still has")

// search finds the messages that an import has and its hub has removed. It relies on the import
// having all of the hub's messages up to its position, so equal counts prove equal contents.
type search struct {
	queue    []storage.Span // ranges to ask about, ascending
	asked    bool           // a check is under way, or its result waits for a current batch
	answered bool
	drop     []storage.Span // what the answer's lists leave out
	unlisted []tally        // the answer's other ranges
}

// active reports whether the search is unfinished.
func (s *search) active() bool { return s.asked || len(s.queue) > 0 }

// split appends the parts of span to list.
func split(list []storage.Span, span storage.Span) []storage.Span {
	width := (span.Last-span.First)/splitInto + 1
	for first := span.First; first <= span.Last; first += width {
		list = append(list, storage.Span{First: first, Last: min(first+width-1, span.Last)})
	}
	return list
}

// ask returns the ranges of the next check, with the import's counts. It may return none.
func (s *search) ask(store storage.Store) (list []tally) {
	for len(s.queue) > 0 && len(list) < maxRanges {
		if n := countIn(store, storage.Filter{}, s.queue[0]); n > 0 {
			list = append(list, tally{Span: s.queue[0], count: n})
		}
		s.queue = s.queue[1:]
	}
	s.asked = len(list) > 0
	return list
}

// take processes the hub's answer. The import must hold exactly the batches that preceded it.
func (s *search) take(store storage.Store, list []tally) error {
	if !s.asked || s.answered {
		return malformed("a check that was not asked for")
	}
	s.answered = true
	for _, t := range list {
		if !t.listed {
			s.unlisted = append(s.unlisted, t)
			continue
		}
		from := t.First
		for _, seq := range append(t.seqs, t.Last+1) {
			if seq <= t.Last && !store.Has(seq) {
				return errDamaged
			}
			if gap := (storage.Span{First: from, Last: seq - 1}); from < seq && countIn(store, storage.Filter{}, gap) > 0 {
				s.drop = append(s.drop, gap)
			}
			from = seq + 1
		}
	}
	return nil
}

// advance ends a check once its removals are stored, and queues the parts of the ranges that still
// differ.
func (s *search) advance(store storage.Store) {
	var parts []storage.Span
	for _, t := range s.unlisted {
		if t.First < t.Last && countIn(store, storage.Filter{}, t.Span) > t.count {
			parts = split(parts, t.Span)
		}
	}
	*s = search{queue: append(parts, s.queue...)}
}
