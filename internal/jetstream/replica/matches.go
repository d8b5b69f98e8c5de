package replica

import (
	"petiole/internal/base/subject"
	"petiole/storage"
)

// maxRangeRead bounds the bytes of messages that are read to learn the subjects of a removed range.
const maxRangeRead = 4 << 20

// Matches is the number of a stream's messages that match a filter. It follows the stream's changes,
// because counting takes longer the more subjects match.
type Matches struct {
	r      *Replica
	filter string
	users  int
	n      uint64
	known  bool

	changed func(filter string)
}

// matchSet updates a stream's Matches. The replica's lock guards it.
type matchSet struct {
	byFilter map[string]*Matches
	index    subject.Filters[*Matches]
	found    []*Matches
	// total is the number of messages according to the changes reported so far. If the store has
	// another, messages of unknown subjects were removed.
	total uint64

	// What the range that is being removed had before: the messages of its subject, or else each message.
	had     uint64
	hadEach []storage.Message
}

// CountMatches starts counting the messages that match filter, a valid subject. The caller must call
// Release on the result. changed is called under the lock whenever those messages may have changed, and must not block.
// It replaces the function of an earlier call for the same filter.
func (r *Replica) CountMatches(filter string, changed func(filter string)) *Matches {
	r.mu.Lock()
	defer r.mu.Unlock()
	cs := r.Consumers
	if cs.matches == nil {
		cs.matches = &matchSet{byFilter: map[string]*Matches{}, index: new(subject.Index[*Matches]), total: r.Store.State().Msgs}
		cs.observe()
	}
	m := cs.matches.byFilter[filter]
	if m == nil {
		m = &Matches{r: r, filter: filter}
		cs.matches.byFilter[filter] = m
		_ = cs.matches.index.Insert(filter, "", m) // fails only for an invalid subject
	}
	m.users++
	m.changed = changed
	return m
}

// Release ends the caller's use of m.
func (m *Matches) Release() {
	m.r.mu.Lock()
	defer m.r.mu.Unlock()
	m.users--
	if m.users > 0 {
		return
	}
	cs := m.r.Consumers
	cs.matches.index.Remove(m.filter, "", m)
	delete(cs.matches.byFilter, m.filter)
	if len(cs.matches.byFilter) == 0 {
		cs.matches = nil
		cs.observe()
	}
}

// KnownLocked reports whether CountLocked can answer without counting.
func (m *Matches) KnownLocked() bool {
	m.r.Consumers.matches.reconcile(m.r.Store)
	return m.known
}

// reconcile forgets all numbers if messages of unknown subjects were removed. A nil set does nothing.
func (s *matchSet) reconcile(store storage.Store) {
	if s == nil {
		return
	}
	total := store.State().Msgs
	if total == s.total {
		return
	}
	s.total = total
	for _, m := range s.byFilter {
		m.known = false
		m.changed(m.filter)
	}
}

// CountLocked returns the number of matching messages.
func (m *Matches) CountLocked() uint64 {
	if !m.KnownLocked() {
		m.n = m.r.Store.NumPending(storage.Filter{Patterns: []string{m.filter}}, 0)
		m.known = m.r.Damage() == nil // a damaged index counts too few
	}
	return m.n
}

// add records that a subject has gained n messages, or lost -n. A nil set does nothing.
func (s *matchSet) add(name string, n int64) {
	if s == nil {
		return
	}
	s.total += uint64(n)
	s.found = s.index.Plain(name, s.found)
	for _, m := range s.found {
		m.n += uint64(n)
		m.changed(m.filter)
	}
}

func (s *matchSet) rangeRemoving(store storage.Store, name string, span storage.Span) {
	if s == nil {
		return
	}
	if name != "" {
		st, _ := store.Subject(name)
		s.had = st.Msgs
		return
	}
	left := int64(maxRangeRead)
	_ = store.Range(span.First, func(m storage.Message) bool { // total reveals any messages that this misses
		if m.Seq > span.Last {
			return false
		}
		s.hadEach = append(s.hadEach, storage.Message{Seq: m.Seq, Subject: m.Subject})
		left -= int64(m.Size())
		return left > 0
	})
}

func (s *matchSet) rangeRemoved(store storage.Store, name string) {
	if s == nil {
		return
	}
	if name != "" {
		st, _ := store.Subject(name)
		s.add(name, int64(st.Msgs)-int64(s.had))
	}
	for _, m := range s.hadEach {
		if !store.Has(m.Seq) {
			s.add(m.Subject, -1)
		}
	}
	s.hadEach = nil
}
