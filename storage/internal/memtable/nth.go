package memtable

import (
	"cmp"
	"slices"

	"petiole/storage"
)

// NthLast returns the sequence of the n-th last matching message; see storage.Store.
func (t *Table) NthLast(pattern string, n uint64) (uint64, error) {
	if t.Closed() {
		return 0, storage.ErrClosed
	}
	st := t.State()
	if n == 0 || n > st.Msgs {
		return 0, storage.ErrNotFound
	}
	top := highest{n: int(n)}
	var failed error
	err := t.each(storage.Filter{Patterns: []string{pattern}}, 0, unlimited, func(subs []*subj) bool {
		for i := 0; i < len(subs) && failed == nil; i++ {
			failed = t.offer(&top, subs[i], st.Last)
		}
		return failed == nil
	})
	if err = cmp.Or(err, failed); err != nil {
		return 0, err
	}
	top.cut()
	if top.floor == 0 {
		return 0, storage.ErrNotFound
	}
	return top.floor, nil
}

// highest collects the n highest sequences.
type highest struct {
	n     int
	seqs  []uint64
	floor uint64 // lower bound for candidates: the n-th highest sequence when cut last ran, or 0
}

func (h *highest) cut() {
	if len(h.seqs) >= h.n {
		slices.Sort(h.seqs)
		h.seqs = slices.Delete(h.seqs, 0, len(h.seqs)-h.n)
		h.floor = h.seqs[0]
	}
}

// offer adds to h the sequences of subject s, up to last, that may be among the n highest.
func (t *Table) offer(h *highest, s *subj, last uint64) error {
	for from := h.floor + 1; from <= last; {
		had := len(h.seqs)
		seqs, through, err := t.postings(s, storage.Span{First: from, Last: last}, lookAhead, h.seqs)
		if err != nil {
			return err
		}
		t.mu.RLock()
		kept := slices.DeleteFunc(seqs[had:], func(seq uint64) bool { return seq > last || !t.exists(seq) })
		t.mu.RUnlock()
		h.seqs = seqs[:had+len(kept)]
		if len(h.seqs)/2 >= h.n {
			h.cut()
		}
		from = max(min(through, last), h.floor) + 1
	}
	return nil
}
