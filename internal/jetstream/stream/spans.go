package stream

import (
	"slices"

	"petiole/storage"
)

// spans is a set of sequences, stored as ascending, non-adjacent spans.
type spans []storage.Span

// at returns the index of the first span that does not end before seq.
func (s spans) at(seq uint64) int {
	i, _ := slices.BinarySearchFunc(s, seq, func(x storage.Span, seq uint64) int {
		if x.Last < seq {
			return -1
		}
		return 1
	})
	return i
}

func (s spans) has(seq uint64) bool {
	i := s.at(seq)
	return i < len(s) && s[i].First <= seq
}

// from returns the spans that end at or after seq. The caller must not modify them.
func (s spans) from(seq uint64) []storage.Span { return s[s.at(seq):] }

// add adds seq and reports whether it was absent.
func (s *spans) add(seq uint64) bool {
	i, list := s.at(seq), *s
	if i < len(list) && list[i].First <= seq {
		return false
	}
	follows, precedes := i > 0 && list[i-1].Last+1 == seq, i < len(list) && list[i].First == seq+1
	switch {
	case follows && precedes:
		list[i-1].Last = list[i].Last
		*s = slices.Delete(list, i, i+1)
	case follows:
		list[i-1].Last = seq
	case precedes:
		list[i].First = seq
	default:
		*s = slices.Insert(list, i, storage.Span{First: seq, Last: seq})
	}
	return true
}

// remove removes seq and reports whether it was present.
func (s *spans) remove(seq uint64) bool {
	i, list := s.at(seq), *s
	if i == len(list) || list[i].First > seq {
		return false
	}
	switch x := list[i]; {
	case x.First == x.Last:
		*s = slices.Delete(list, i, i+1)
	case x.First == seq:
		list[i].First++
	case x.Last == seq:
		list[i].Last--
	default:
		list[i].Last = seq - 1
		*s = slices.Insert(list, i+1, storage.Span{First: seq + 1, Last: x.Last})
	}
	return true
}

// forget removes all sequences below seq.
func (s *spans) forget(seq uint64) (changed bool) {
	i, list := s.at(seq), *s
	if i > 0 {
		list, changed = slices.Delete(list, 0, i), true
	}
	if len(list) > 0 && list[0].First < seq {
		list[0].First, changed = seq, true
	}
	*s = list
	return changed
}
