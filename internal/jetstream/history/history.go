// Package history tells a reader how much of a stream it has read already. That needs an answer after
// each restore, because the stream then uses sequences again. The package does no I/O.
//
// A stream logs a random epoch before a term's first change, so epoch and sequence name a message for
// good. The stream keeps a [List] of its epochs, and a reader keeps what it has [Seen] of each. [Shared]
// compares the two. It does not ask what happened: backups, disk images, snapshots, recoveries and
// recreated streams are one case.
package history

import (
	"encoding/binary"
	"hash/fnv"
	"math"
	"slices"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/command"
)

// List holds a stream's epochs, oldest first. Messages older than the list count under its first epoch.
type List []command.Epoch

// DecodeList reads what [command.AppendEpochs] wrote. A malformed list is empty, and so proves nothing.
func DecodeList(b []byte) List {
	r := varint.NewReader(b)
	if l := command.ReadEpochs(&r); !r.Failed() {
		return l
	}
	return nil
}

// OfIdentity returns a list with one epoch that stands for all histories of the stream with that identity.
// Where real epochs are missing, it bounds what a reader may repeat. It proves nothing.
func OfIdentity(identity string) List {
	if identity == "" {
		return nil
	}
	h := fnv.New64a()
	h.Write([]byte(identity))
	return List{{ID: h.Sum64()}}
}

// Index returns the place of the epoch with that ID, or -1.
func (l List) Index(id uint64) int {
	return slices.IndexFunc(l, func(e command.Epoch) bool { return e.ID == id })
}

// Through returns what a reader has seen who has passed only this history, up to seq.
func (l List) Through(seq uint64) Seen {
	s := make(Seen, len(l))
	for i, e := range slices.Backward(l) {
		s[i], seq = Passed{e.ID, seq}, min(seq, e.Last)
	}
	return s
}

// older returns the last sequence whose message may be older than the list. The stream ends at last.
func (l List) older(last uint64) uint64 {
	switch {
	case len(l) == 0:
		return last
	case l[0].BeganEmpty():
		return 0
	}
	return min(l[0].Last, last)
}

// Passed is the highest sequence that a reader has passed in an epoch, or on the way to it.
type Passed struct{ Epoch, Through uint64 }

// Seen is what a reader has passed, also in histories that it has left. It is immutable. The mark that
// advanced longest ago comes first, and is dropped beyond [command.MaxEpochs]. That can cause repeats,
// but no loss.
type Seen []Passed

// With returns the union of s and a later set.
func (s Seen) With(later Seen) Seen {
	highest, all := s.byEpoch(), slices.Clone(s)
	for _, m := range later {
		if had, ok := highest[m.Epoch]; !ok || m.Through > had {
			highest[m.Epoch], all = m.Through, append(all, m)
		}
	}
	all = slices.DeleteFunc(all, func(m Passed) bool { return m.Through < highest[m.Epoch] })
	return all[max(len(all)-command.MaxEpochs, 0):]
}

// Within returns s without its claims on the history l after seq. A reader needs it when it continues
// before the result of [Shared], because a timestamp has refuted that.
func (s Seen) Within(l List, seq uint64) Seen {
	ends := l.Through(math.MaxUint64).byEpoch()
	s = slices.Clone(s)
	for i, m := range s {
		if min(m.Through, ends[m.Epoch]) > seq {
			s[i].Through = seq
		}
	}
	return s
}

func (s Seen) byEpoch() map[uint64]uint64 {
	through := make(map[uint64]uint64, len(s))
	for _, m := range s {
		through[m.Epoch] = m.Through
	}
	return through
}

// AppendTo appends the set's binary form to dst. The form does not include its length.
func (s Seen) AppendTo(dst []byte) []byte {
	for _, m := range s {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, m.Epoch), m.Through)
	}
	return dst
}

// DecodeSeen reads what [Seen.AppendTo] wrote. A malformed set is empty.
func DecodeSeen(b []byte) (s Seen) {
	for r := varint.NewReader(b); r.Len() > 0; {
		s = append(s, Passed{r.Uint(), r.Uint()})
		if r.Failed() || len(s) > command.MaxEpochs {
			return nil
		}
	}
	return s
}

// Result says where a reader continues.
type Result struct {
	Through uint64 // the reader has passed the stream's history up to this sequence
	// Doubtful is the number of sequences after Through that the reader may have passed too. It must read
	// them again, and count them as possible repeats.
	Doubtful uint64
	Related  bool // the reader has seen one of the stream's epochs
}

// Proven reports whether all messages after Through are new to the reader.
func (r Result) Proven() bool { return r.Doubtful == 0 }

// Shared compares what a reader has seen with a stream that has the epochs l and ends at last. It knows
// nothing about messages that the reader has passed without learning any epoch.
func Shared(seen Seen, l List, last uint64) (r Result) {
	passed := seen.byEpoch()
	for _, end := range l.Through(last) {
		if through, ok := passed[end.Epoch]; ok {
			r.Through, r.Related = max(r.Through, min(end.Through, through)), true
		}
	}
	switch n := len(seen); {
	case n >= command.MaxEpochs && l.Index(seen[n-1].Epoch) < 0: // the reader may have forgotten this history
		r.Doubtful = last - r.Through
	case !r.Related:
		for _, m := range seen {
			r.Doubtful = max(r.Doubtful, min(m.Through, l.older(last)))
		}
	}
	return r
}
