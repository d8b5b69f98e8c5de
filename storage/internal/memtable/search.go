package memtable

import (
	"errors"
	"slices"

	"petiole/storage"
)

// There are two ways to find the messages that match a filter in a range of sequences: look up each
// matching subject's sequences in the index, or read all messages of the range. In a stream with
// many subjects, reading is faster if the range is short. That is typical for a consumer near the
// end of the stream, and for expiry at its beginning.

const (
	// tinySpan is the number of messages up to which a range is always read, without trying the
	// subject index.
	tinySpan = 64
	// shortSpan and shortBytes are the most messages and bytes that a search reads in place of
	// using the subject index.
	shortSpan  = 8192
	shortBytes = 4 << 20
	// collectMax is the maximum number of sequences that collect returns.
	collectMax = 1 << 14
)

// search finds the messages in span that match f, in the cheaper of two ways. One way passes the
// matching subjects to the callback bySubjects, as Table.each does. The other reads the span's
// messages, and returns the matching sequences together with the result read set to true.
func (t *Table) search(f storage.Filter, span storage.Span, bySubjects func([]*subj) bool) (seqs []uint64, read bool, err error) {
	if n, ok := t.short(f, span); ok {
		if n > tinySpan {
			var few []*subj
			err := t.each(f, span.First, n/4, func(subs []*subj) bool { few = append(few, subs...); return true })
			if err == nil {
				bySubjects(few)
			}
			if !errors.Is(err, errBudget) {
				return nil, false, err
			}
		}
		if seqs, ok := t.readSpan(f, span); ok {
			return seqs, true, nil
		}
	}
	return nil, false, t.each(f, span.First, unlimited, bySubjects)
}

// short reports whether span is so short that reading its messages may be faster than searching the
// subjects that match f. If so, n is the number of its messages.
func (t *Table) short(f storage.Filter, span storage.Span) (n int, ok bool) {
	if _, named := f.Name(); named {
		return 0, false
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	if from, to := max(span.First, t.first), min(span.Last, t.last); to > from && to-from > shortSpan+t.state().Deleted {
		return 0, false // the span is too long even if all deleted sequences lie in it, so skip counting its messages
	}
	msgs := t.existingIn(span)
	if msgs > shortSpan || msgs > 0 && span.First < t.diskEnd() && msgs*(t.bytes/t.msgs) > shortBytes {
		return 0, false
	}
	return int(msgs), true
}

// existingIn returns the number of messages in a span. The caller holds the lock.
func (t *Table) existingIn(span storage.Span) uint64 {
	from, to := max(span.First, t.first), min(span.Last, t.last)
	switch {
	case t.msgs == 0 || from > to:
		return 0
	case from == t.first && to == t.last:
		return t.msgs
	}
	return to - from + 1 - t.gaps.count(from, to)
}

// readSpan returns the sequences in span that f selects. It returns false if a message's subject is
// unreadable.
func (t *Table) readSpan(f storage.Filter, span storage.Span) (seqs []uint64, ok bool) {
	var metas []Meta
	for from := span.First; ; {
		t.mu.RLock()
		to, end := min(span.Last, t.last), t.diskEnd()
		seq, more := t.gaps.next(max(from, t.first), to)
		for ; more && seq >= end; seq, more = t.gaps.next(seq+1, to) {
			if sl := t.slot(seq); sl != nil && f.Match(sl.subj.name) {
				seqs = append(seqs, seq)
			}
		}
		t.mu.RUnlock()
		if !more {
			return seqs, true
		}
		var through uint64
		var err error
		if metas, through, err = t.disk.Metas(seq, min(to, end-1), metasRead, metas[:0]); err != nil {
			return nil, false
		}
		if seqs, ok = t.appendSelected(seqs, f, metas, seq, through); !ok {
			return nil, false
		}
		from = through + 1
	}
}

// appendSelected appends to seqs the sequences of the existing messages in [from, through] that f
// selects. It takes their subjects from metas, and returns false if metas lacks an intact entry for
// any existing message.
func (t *Table) appendSelected(seqs []uint64, f storage.Filter, metas []Meta, from, through uint64) ([]uint64, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for seq, ok := t.gaps.next(max(from, t.first), through); ok; seq, ok = t.gaps.next(seq+1, through) {
		for len(metas) > 0 && metas[0].Seq < seq {
			metas = metas[1:]
		}
		if len(metas) == 0 || metas[0].Seq != seq || metas[0].Err != nil {
			return nil, false
		}
		if f.Match(metas[0].Subject) {
			seqs = append(seqs, seq)
		}
	}
	return seqs, true
}

// collect returns the next sequences that match f, starting at from. The result is complete up to
// the returned sequence, through, but may include removed messages.
func (t *Table) collect(f storage.Filter, from uint64) (seqs []uint64, through uint64, err error) {
	st := t.State()
	if st.Subjects > shortSpan && st.Msgs > 0 {
		// Try the next few messages first. A filter that matches many subjects probably matches one
		// of them, which saves searching all subjects.
		near := storage.Span{First: from, Last: from - 1 + min(shortSpan, 1+shortBytes/2/(st.Bytes/st.Msgs))}
		if _, ok := t.short(f, near); ok && near.Last < st.Last {
			if seqs, through, err = t.collectIn(f, from, near.Last); len(seqs) > 0 || err != nil {
				return seqs, through, err
			}
		}
	}
	return t.collectIn(f, from, st.Last)
}

// collectsQuickly reports whether collect reads the index of one subject at most, or only a few messages.
func (t *Table) collectsQuickly(f storage.Filter, from uint64) bool {
	if _, named := f.Name(); named {
		return true
	}
	msgs, short := t.short(f, storage.Span{First: from, Last: End - 1})
	t.mu.RLock()
	defer t.mu.RUnlock()
	return short && (msgs <= tinySpan || from >= t.diskEnd())
}

// collectIn is collect for the sequences up to last.
func (t *Table) collectIn(f storage.Filter, from, last uint64) (seqs []uint64, through uint64, err error) {
	through = last
	cut := func() {
		slices.Sort(seqs)
		seqs = slices.Compact(seqs)
		n, _ := slices.BinarySearch(seqs, through+1)
		seqs = seqs[:n]
		if n > collectMax {
			seqs, through = seqs[:collectMax], seqs[collectMax-1]
		}
	}
	var failed error
	found, read, err := t.search(f, storage.Span{First: from, Last: through}, func(subs []*subj) bool {
		n := max(lookAhead/max(len(subs), 1), 8)
		for _, s := range subs {
			had := len(seqs)
			var upto uint64
			seqs, upto, failed = t.postings(s, storage.Span{First: from, Last: through}, n, seqs)
			if failed != nil {
				return false
			}
			if len(seqs) > had {
				through = min(through, upto)
			}
			if len(seqs) >= 2*collectMax {
				cut()
			}
		}
		return true
	})
	if err == nil {
		err = failed
	}
	if read || err != nil {
		return found, through, err
	}
	cut()
	return seqs, through, nil
}

// postings appends to dst the sequences of subject s from span.First on. Within span, the result is
// complete up to the returned sequence, through. postings takes the lock itself.
func (t *Table) postings(s *subj, span storage.Span, n int, dst []uint64) (seqs []uint64, through uint64, err error) {
	had, from := len(dst), span.First
	t.mu.RLock()
	if s.msgs == 0 || s.last < from || s.first > span.Last {
		t.mu.RUnlock()
		return dst, End, nil
	}
	if s.msgs <= 2 { // s.first and s.last are the subject's only sequences, so no index lookup is needed
		if s.first >= from && s.first < s.last {
			dst = append(dst, s.first)
		}
		dst = append(dst, s.last)
		t.mu.RUnlock()
		return dst, End, nil
	}
	from = max(from, s.first, t.first)
	through = End
	recent := s.recent[s.searchRecent(from):]
	whole := len(s.recent) > 0 && s.recent[0] <= from // s.recent has all needed sequences, so the disk is not read
	if len(recent) > n {
		recent, through = recent[:n], recent[n-1]
	}
	disk := from < t.diskEnd() && !whole
	if !disk {
		dst = append(dst, recent...)
		t.mu.RUnlock()
		return dst, through, nil
	}
	recent = slices.Clone(recent)
	t.mu.RUnlock()
	dst, upto, err := t.disk.Posts(s.id, from, n, dst)
	if err != nil {
		return dst[:had], 0, err
	}
	if upto != End {
		return dst, upto, nil
	}
	for _, q := range recent {
		if len(dst) == had || q > dst[len(dst)-1] {
			dst = append(dst, q)
		}
	}
	if through != End && len(dst) > had {
		through = max(through, dst[len(dst)-1])
	}
	return dst, through, nil
}

// NumPending counts messages; see storage.Store.
func (t *Table) NumPending(f storage.Filter, seq uint64) uint64 {
	return t.NumIn(f, []storage.Span{{First: seq, Last: End - 1}})
}

// NumIn counts messages in spans; see storage.Store. It reads each subject's list of sequences only
// once, however many spans there are.
func (t *Table) NumIn(f storage.Filter, spans []storage.Span) (n uint64) {
	if len(spans) == 0 {
		return 0
	}
	bounds := storage.Span{First: spans[0].First, Last: spans[len(spans)-1].Last}
	if n, known := t.knownCount(f, bounds); known && len(spans) == 1 {
		return n
	}
	if f.All() || min(bounds.Last, t.State().Last) > bounds.First+tinySpan && t.covers(f) {
		t.mu.RLock()
		defer t.mu.RUnlock()
		for _, s := range spans {
			n += t.existingIn(s)
		}
		return n
	}
	seqs, read, err := t.search(f, bounds, func(subs []*subj) bool {
		n += t.countSubjects(subs, spans, bounds)
		return true
	})
	switch {
	case err != nil:
		return 0 // NumIn cannot return an error; a later read of the messages reports it
	case read:
		n, _ = t.countExisting(seqs, spans)
	}
	return n
}

// countSubjects counts the messages of the subjects subs that lie in spans. bounds is a range that
// contains all of the spans.
func (t *Table) countSubjects(subs []*subj, spans []storage.Span, bounds storage.Span) (n uint64) {
	type partial struct {
		s *subj
		sums
	}
	var parts []partial
	t.mu.RLock()
	for _, s := range subs {
		switch {
		case s.msgs == 0 || s.last < bounds.First || s.first > bounds.Last:
		case len(spans) == 1 && s.first >= bounds.First && s.last <= bounds.Last:
			n += s.msgs
		default:
			parts = append(parts, partial{s, s.sums})
		}
	}
	t.mu.RUnlock()
	var buf []uint64
	for _, p := range parts {
		if len(spans) == 1 && p.last <= bounds.Last && bounds.First-p.first < p.last-bounds.First {
			// Most of this subject's sequence range lies inside the span. So it is cheaper to count
			// its messages before the span, and subtract them from its total.
			n += p.msgs - min(t.countPostings(p.s, []storage.Span{{First: p.first, Last: bounds.First - 1}}, &buf), p.msgs)
		} else {
			n += t.countPostings(p.s, spans, &buf)
		}
	}
	return n
}

// countPostings counts the messages of s in spans.
func (t *Table) countPostings(s *subj, spans []storage.Span, buf *[]uint64) (n uint64) {
	for left := (storage.Span{First: spans[0].First, Last: spans[len(spans)-1].Last}); ; {
		seqs, through, err := t.postings(s, left, int(min(left.Len(), lookAhead)), (*buf)[:0])
		if err != nil {
			return n // counting cannot return an error; a later read of the messages reports it
		}
		var k uint64
		k, spans = t.countExisting(seqs, spans)
		n, *buf = n+k, seqs
		if through >= left.Last {
			return n
		}
		left.First = through + 1
	}
}

// countExisting counts the sequences in seqs that exist and lie in spans. seqs is in ascending
// order. It also returns the spans that higher sequences may lie in.
func (t *Table) countExisting(seqs []uint64, spans []storage.Span) (n uint64, rest []storage.Span) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, seq := range seqs {
		for len(spans) > 0 && spans[0].Last < seq {
			spans = spans[1:]
		}
		if len(spans) > 0 && spans[0].First <= seq && t.exists(seq) {
			n++
		}
	}
	return n, spans
}
