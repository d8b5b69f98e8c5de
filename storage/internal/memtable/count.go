package memtable

import (
	"context"
	"slices"

	"petiole/storage"
)

// A count is quick if it examines at most quickSubjects subjects, and quickPostings postings.
// Finding a subject's postings on disk costs as much as seekPostings of them.
const (
	quickSubjects = 4096
	quickPostings = 1 << 15
	seekPostings  = 1 << 12
)

// CountsQuickly reports whether NumPending has little to do; see storage.Store.
func (t *Table) CountsQuickly(f storage.Filter, seq uint64) bool {
	rest := storage.Span{First: seq, Last: End - 1}
	_, known := t.knownCount(f, rest)
	msgs, short := t.short(f, rest)
	if known || short && msgs <= tinySpan || t.covers(f) {
		return true
	}
	if _, named := f.Name(); !named && t.State().Subjects > quickSubjects { // matching their names is slow already
		return false
	}
	if short {
		return true
	}
	var postings uint64
	err := t.each(f, seq, quickSubjects, func(subs []*subj) bool {
		t.mu.RLock()
		defer t.mu.RUnlock()
		for _, s := range subs {
			if s.first < seq && seq <= s.last {
				postings += seekPostings + min(s.msgs, s.last-seq)
			}
		}
		return true
	})
	return err == nil && postings <= quickPostings
}

// counter counts messages while the writer changes them. It goes through the old messages subject by
// subject. The writer corrects n for new messages, and for old ones that the counter has passed.
//
// The writer holds the table's lock. The counting goroutine is the only other user, so the read lock
// suffices for it.
type counter struct {
	t        *Table
	filter   storage.Filter
	old      storage.Span // from the first sequence to count, to the last one when the count began
	n        int64
	passed   idSet               // the subjects whose messages n includes in full
	subjects map[uint64]progress // by ID; it lacks the passed ones
	whole    bool                // n includes the stream's first message, and no damage has hidden a subject
	void     bool                // a full purge or a repair has replaced the subjects
}

// idSet is a set of subject IDs. Those are dense, so one word stands for 64 of them.
type idSet map[uint64]uint64

func (s idSet) add(id uint64)      { s[id/64] |= 1 << (id % 64) }
func (s idSet) has(id uint64) bool { return s[id/64]&(1<<(id%64)) != 0 }

// progress is what a counter knows of one subject.
type progress struct {
	through uint64 // n includes the old messages up to this sequence
	added   int64  // the new messages in n
	changed *subj  // set by the writer, because a search may return an outdated copy
}

// Count counts beside the writer; see storage.Store.
func (t *Table) Count(ctx context.Context, f storage.Filter, seq uint64) (finish func() (uint64, bool)) {
	c := t.addCounter(f, seq)
	// Like NumPending, the count ignores damage. A later read of the messages reports it.
	damage := t.each(f, seq, unlimited, func(subs []*subj) bool {
		for _, s := range subs {
			if ctx.Err() != nil {
				return false
			}
			c.count(s)
		}
		return true
	})
	return func() (uint64, bool) {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.counters = slices.DeleteFunc(t.counters, func(o *counter) bool { return o == c })
		n, ok := uint64(max(c.n, 0)), !c.void && ctx.Err() == nil
		if ok && c.whole && damage == nil && t.damage == nil {
			t.totals.keep(f, n)
		}
		return n, ok
	}
}

func (t *Table) addCounter(f storage.Filter, seq uint64) *counter {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := &counter{
		t:        t,
		filter:   f,
		old:      storage.Span{First: seq, Last: t.last},
		passed:   idSet{},
		subjects: map[uint64]progress{},
		whole:    seq <= t.first,
	}
	t.counters = append(t.counters, c)
	return c
}

// count adds the old messages of s.
func (c *counter) count(s *subj) {
	if c.addSummary(s) {
		return
	}
	var buf []uint64
	for left := c.old; left.First <= left.Last; {
		seqs, through, err := c.t.postings(s, left, lookAhead, buf[:0])
		if err != nil {
			return
		}
		through = min(through, left.Last)
		c.addPostings(s, seqs, through)
		buf, left.First = seqs, through+1
	}
}

// addSummary adds all old messages of s, unless some precede the first sequence to count.
func (c *counter) addSummary(s *subj) bool {
	c.t.mu.RLock()
	defer c.t.mu.RUnlock()
	p := c.subjects[s.id]
	if p.changed != nil {
		s = p.changed
	}
	switch {
	case s.last < c.old.First:
		return true
	case s.first < c.old.First:
		return false
	}
	c.n += int64(s.msgs) - p.added
	c.passed.add(s.id)
	delete(c.subjects, s.id)
	return true
}

// addPostings adds the existing messages among seqs, the next postings of s, up to the sequence through.
func (c *counter) addPostings(s *subj, seqs []uint64, through uint64) {
	c.t.mu.RLock()
	defer c.t.mu.RUnlock()
	for _, seq := range seqs {
		if seq <= through && c.t.exists(seq) {
			c.n++
		}
	}
	c.subjects[s.id] = progress{through: through}
}

// counters are a table's running counts.
type counters []*counter

// note reports that s has gained (1) or lost (-1) the message seq. s is nil if damage hides it.
func (cs counters) note(s *subj, seq uint64, delta int64) {
	for _, c := range cs {
		c.whole = c.whole && s != nil
		if s == nil || seq < c.old.First || !c.filter.Match(s.name) {
			continue
		}
		if c.passed.has(s.id) {
			c.n += delta
			continue
		}
		p := c.subjects[s.id]
		if seq > c.old.Last {
			p.added += delta
		}
		if seq > c.old.Last || seq <= p.through {
			c.n += delta
		}
		p.changed = s
		c.subjects[s.id] = p
	}
}

func (cs counters) invalidate() {
	for _, c := range cs {
		c.void = true
	}
}
