package export

import (
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
)

// The hub's position also passes the messages that were lost. A backup may still have them, so the ledger
// remembers where they were.

// hole is a range of sequences, of which the hub lacks at least Msgs.
type hole struct {
	First uint64 `json:"f,omitempty"`
	Last  uint64 `json:"l,omitempty"`
	Msgs  uint64 `json:"n,omitempty"`
}

// Holes has one range for a stream's earlier losses, and one for its latest. A record has no room for more.
type Holes [2]hole

func (h hole) join(o hole) hole {
	if h.Msgs == 0 {
		return o
	}
	return hole{min(h.First, o.First), max(h.Last, o.Last), h.Msgs + o.Msgs}
}

// add records the loss of n messages after the sequence after, and through the sequence last.
func (hs *Holes) add(after, last, n uint64) {
	h := hole{after + 1, last, n}
	switch {
	case n == 0 || after >= last:
	case hs[1].Msgs == 0 || h.First <= hs[1].Last+1:
		hs[1] = hs[1].join(h)
	default:
		hs[0], hs[1] = hs[0].join(hs[1]), h
	}
}

// lastRemoved returns a sequence above which a stream has all messages.
func lastRemoved(st *storage.State) uint64 {
	if st.Msgs > 0 && st.Msgs == st.Last-st.First+1 {
		return st.First - 1
	}
	return st.Last
}

// atLeast returns how many of the lost messages must have had a sequence from first through last.
func (hs Holes) atLeast(first, last uint64) (n uint64) {
	for _, h := range hs {
		if from, to := max(first, h.First), min(last, h.Last); h.Msgs > 0 && from <= to {
			n += h.Msgs - min(h.Msgs, h.Last-h.First-(to-from))
		}
	}
	return n
}

// firstIn returns the first sequence from first through last that is in a hole, and for which src has a message
// on the subjects only. Without one, it returns last+1.
func (hs Holes) firstIn(src Source, only []string, first, last uint64) uint64 {
	found := last + 1
	for _, h := range hs {
		from := max(first, h.First)
		if h.Msgs == 0 || from > min(last, h.Last) {
			continue
		}
		err := src.Range(from, func(m storage.Message) bool {
			wanted := len(only) == 0 || slices.ContainsFunc(only, func(p string) bool { return subject.Matches(p, m.Subject) })
			if wanted && m.Seq <= h.Last {
				found = min(found, m.Seq)
			}
			return !wanted && m.Seq < h.Last
		})
		if err != nil { // a duplicate is better than a loss
			found = min(found, from)
		}
	}
	return found
}

// Holes returns where the exports of a stream to this ledger's target have lost messages.
func (x *Ledger) Holes(uid exportdata.UID) (all Holes) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	for _, r := range x.all.records {
		for _, l := range r.Streams {
			if r.To != x.record.To || l.UID != uid.String() {
				continue
			}
			for _, h := range l.Holes {
				all.add(max(h.First, 1)-1, h.Last, min(h.Msgs, l.Counts.Lost.Total().Msgs)) // the hub may have confirmed them since
			}
		}
	}
	return all
}
