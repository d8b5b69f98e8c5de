package imports

import (
	"errors"

	"petiole/storage"
)

// splitInto is the number of parts into which a range of sequences is split when edge and hub count
// different numbers of messages in it.
const splitInto = 16

// errDamaged says that an import lacks a message that it has received, and that the hub still has.
var errDamaged = errors.New("the import has lost messages that the hub still has")

// search finds the messages that an import still has although the hub has removed them. It compares
// message counts in ever smaller ranges of sequences. The import has all of the hub's messages up
// to its position, so equal counts in a range prove equal contents.
type search struct {
	queue    []storage.Span // sequence ranges still to be compared with the hub, ascending
	asked    bool           // ranges were sent to the hub, and its response has not arrived or has not been applied yet
	answered bool
	drop     []storage.Span // sequences to remove from the import, because the hub's response does not list them
	unlisted []rangeCount   // the ranges for which the hub's response has only a count, not a list of sequences
	kept     []storage.Span // sequences that the hub has lost to damage, and whose messages stay; ascending
}

// count returns the number of the import's messages in span that the hub should have too.
func (s *search) count(store storage.Store, span storage.Span) uint64 {
	return store.NumIn(storage.Filter{}, without([]storage.Span{span}, s.kept))
}

// active reports whether the search is unfinished.
func (s *search) active() bool { return s.asked || len(s.queue) > 0 }

// split divides span into up to splitInto ranges, and appends them to list.
func split(list []storage.Span, span storage.Span) []storage.Span {
	width := (span.Last-span.First)/splitInto + 1
	for first := span.First; first <= span.Last; first += width {
		list = append(list, storage.Span{First: first, Last: min(first+width-1, span.Last)})
	}
	return list
}

// ask returns the next sequence ranges to compare with the hub, each with the import's number of
// messages in it. The result may be empty.
func (s *search) ask(store storage.Store) (list []rangeCount) {
	for len(s.queue) > 0 && len(list) < maxRanges {
		if n := s.count(store, s.queue[0]); n > 0 {
			list = append(list, rangeCount{Span: s.queue[0], count: n})
		}
		s.queue = s.queue[1:]
	}
	s.asked = len(list) > 0
	return list
}

// take processes the hub's response to the ranges from ask, and records which messages to remove.
// The import must have stored exactly the batches that the hub sent before this response.
func (s *search) take(store storage.Store, list []rangeCount) error {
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
			if gap := (storage.Span{First: from, Last: seq - 1}); from < seq && s.count(store, gap) > 0 {
				s.drop = append(s.drop, gap)
			}
			from = seq + 1
		}
	}
	return nil
}

// advance finishes one round of the search, after the import has removed the messages found in it.
// Ranges in which the import still has more messages than the hub are split and queued for the next
// round.
func (s *search) advance(store storage.Store) {
	var parts []storage.Span
	for _, t := range s.unlisted {
		if t.First < t.Last && s.count(store, t.Span) > t.count {
			parts = split(parts, t.Span)
		}
	}
	*s = search{queue: append(parts, s.queue...), kept: s.kept}
}
