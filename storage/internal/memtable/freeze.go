package memtable

import (
	"petiole/storage"
)

// Freeze sets aside the changes made since the last Freeze for the next checkpoint, and starts
// collecting new changes; see storage.Store.
func (t *Table) Freeze(lsn storage.LSN, kvs []storage.KV) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.frozen != nil || t.closed {
		return false
	}
	a := t.active
	a.lsn, a.kvs, a.state, a.nextID = lsn, kvs, t.state(), t.nextID
	a.spans = t.gaps.spans // share the list of long gaps without copying it: its existing entries are never changed in place
	t.frozen = a
	t.gen++
	t.active = t.newSet(t.last + 1)
	return true
}

// Frozen holds the changes that Freeze has set aside for a checkpoint to write to the disk store.
// Its contents do not change until Release.
type Frozen struct {
	t *Table
	s *set
}

// FrozenOf returns the changes that the last Freeze set aside for a checkpoint. It returns false if
// none are pending.
func FrozenOf(t *Table) (Frozen, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return Frozen{t, t.frozen}, t.frozen != nil
}

// LSN returns the last log record that these changes include.
func (f Frozen) LSN() storage.LSN { return f.s.lsn }

// KVs returns the state machine's key-value entries that were passed to Freeze.
func (f Frozen) KVs() []storage.KV { return f.s.kvs }

// State returns the store's counters and sequence range as of the Freeze.
func (f Frozen) State() storage.State { return f.s.state }

// NextID returns the lowest unassigned subject ID.
func (f Frozen) NextID() uint64 { return f.s.nextID }

// Spans returns the long ranges of sequences without messages. Short gaps are in the bitmaps; see
// Pages.
func (f Frozen) Spans() []Span { return f.s.spans }

// Pages returns the changed bitmaps of deleted sequences, by page number. A nil page has been
// dropped.
func (f Frozen) Pages() map[uint64]*Page { return f.s.pages }

// Purged reports whether the store was purged completely, so that the checkpoint must delete
// everything on disk before it writes the other changes.
func (f Frozen) Purged() bool { return f.s.purged }

// Removed returns the sequences of the messages to delete from the disk store. All messages below
// State().First must be deleted too, even if they are not listed.
func (f Frozen) Removed() []uint64 { return f.s.removed }

// Count returns the number of messages that the checkpoint must add to the disk store.
func (f Frozen) Count() int {
	n := 0
	for _, r := range f.s.chunks {
		if r.c != nil {
			n += r.c.live
		}
	}
	return n
}

// Bytes returns about the size of those messages.
func (f Frozen) Bytes() int64 { return f.s.bytes - int64(len(f.s.removed))*removedCost }

// Stamped reports whether some of those messages may be stamped.
func (f Frozen) Stamped() bool { return f.s.stamped }

// Cursor iterates over the messages that a checkpoint must add to the disk store, in sequence
// order.
type Cursor struct {
	s    *set
	i, j int // indexes of the next chunk and slot to examine
}

// Cursor returns a cursor positioned before the first message to add.
func (f Frozen) Cursor() Cursor { return Cursor{s: f.s} }

// Next sets m to the next message, which may be stamped, and reports whether there is one.
func (c *Cursor) Next(m *storage.Message) bool {
	for ; c.i < len(c.s.chunks); c.i, c.j = c.i+1, 0 {
		r := c.s.chunks[c.i]
		if r.c == nil {
			continue
		}
		for c.j < len(r.c.slots) {
			j := c.j
			c.j++
			if sl := &r.c.slots[j]; sl.subj != nil {
				m.Seq, m.Time, m.Subject, m.Header, m.Data, m.Stamped = r.seq(j), sl.time, sl.subj.name, sl.header, sl.data, sl.stamped
				return true
			}
		}
	}
	*m = storage.Message{}
	return false
}

// Added returns the sequences to add, grouped by subject. The i-th subject that Subjects reports
// has seqs[ends[i-1]:ends[i]], in ascending order. Added must not be called concurrently.
func (f Frozen) Added() (seqs []uint64, ends []int) {
	dirty := f.s.dirty
	// Give each changed subject its index in dirty, so that the added messages can be grouped by
	// subject. The subject of every added message is in dirty. No lock is needed, because only this
	// method uses subj.mark.
	for i, s := range dirty {
		s.mark = int32(i)
	}
	ends = make([]int, len(dirty)+1)
	n := 0
	for _, sl := range f.s.messages() {
		ends[sl.subj.mark]++
		n++
	}
	at := 0
	for i := range ends { // turn the counts into start offsets
		at, ends[i] = at+ends[i], at
	}
	seqs = make([]uint64, n)
	for seq, sl := range f.s.messages() {
		p := &ends[sl.subj.mark]
		seqs[*p] = seq
		*p++
	}
	return seqs, ends[:len(dirty)]
}

// Dirty returns how many subjects have changed.
func (f Frozen) Dirty() int { return len(f.s.dirty) }

// Subject is the summary of one subject, as the disk store keeps it.
type Subject struct {
	Name                         string
	ID, Msgs, Bytes, First, Last uint64
}

// Subjects calls fn for the changed subjects, in the order of their first change. Subjects without
// messages must be deleted. A name may appear twice with different IDs; the later one wins.
func (f Frozen) Subjects(fn func(Subject) error) error {
	var buf [256]Subject
	var pacer lockPacer
	for dirty := f.s.dirty; len(dirty) > 0; {
		pacer.next()
		n := min(len(buf), len(dirty))
		f.t.mu.RLock()
		for i, s := range dirty[:n] {
			v := s.sums
			if s.snap != nil && s.snap.gen == f.s.gen {
				v = s.snap.sums
			}
			buf[i] = Subject{Name: s.name, ID: s.id, Msgs: v.msgs, Bytes: v.bytes, First: v.first, Last: v.last}
		}
		f.t.mu.RUnlock()
		dirty = dirty[n:]
		for _, s := range buf[:n] {
			if err := fn(s); err != nil {
				return err
			}
		}
	}
	return nil
}

// Release frees these changes from memory. Call it after the disk store has saved them.
func (f Frozen) Release() {
	t := f.t
	t.mu.Lock()
	t.frozen = nil
	t.mu.Unlock()
	f.s.release()
	held := f.s.state.Last + 1
	var pacer lockPacer
	for dirty := f.s.dirty; len(dirty) > 0; {
		pacer.next()
		n := min(256, len(dirty))
		t.mu.Lock()
		for _, s := range dirty[:n] {
			s.cutRecent(held)
			if s.snap != nil && s.snap.gen == f.s.gen {
				s.snap = nil
			}
			if s.msgs == 0 && s.gen == f.s.gen && t.subjects[s.name] == s {
				t.drop(s)
				t.evictions++
			}
			if t.names != nil {
				t.names.add(s.name)
			}
		}
		t.mu.Unlock()
		dirty = dirty[n:]
	}
	t.shrink(f.s)
	t.prune()
}

// Restore initialises an empty table from the counters saved in the disk store. Before any other
// use, the caller must add the bitmaps of deleted sequences with AddPage. Subjects are loaded on
// demand.
func Restore(t *Table, st storage.State, nextID uint64, spans []Span) {
	t.msgs, t.bytes, t.first, t.firstTime = st.Msgs, st.Bytes, st.First, st.FirstTime
	t.last, t.lastTime = st.Last, st.LastTime
	t.gaps.spans = spans
	t.nextID, t.absent = nextID, sums{msgs: st.Msgs, bytes: st.Bytes}
	t.live, t.complete = st.Subjects, st.Msgs == 0
	t.active = t.newSet(t.last + 1)
}

// AddPage adds a bitmap of deleted sequences, read from the disk store, to a table after Restore.
// no is the bitmap's page number.
func AddPage(t *Table, no uint64, p *Page) {
	if t.gaps.pages == nil {
		t.gaps.pages = make(map[uint64]*Page)
	}
	if len(t.gaps.pages) == 0 || no < t.gaps.low {
		t.gaps.low = no
	}
	p.gen = 0
	t.gaps.pages[no] = p
}

// AddGap records that the sequences [from, to] hold no messages. It either sets their bits in the
// bitmaps in pages or adds a span, and returns the updated spans. pages and spans have the form
// that AddPage and Restore take. The range must lie above all ranges recorded before.
func AddGap(pages map[uint64]*Page, spans []Span, from, to uint64) []Span {
	if from > to {
		return spans
	}
	g := gapSet{pages: pages, spans: spans}
	g.skip(from, to, 0, nil)
	return g.spans
}

// Consistent reports whether a restored table's message count equals the number of its sequences
// that are not gaps.
func Consistent(t *Table) bool {
	return t.msgs == 0 || t.last+1-t.first-t.gaps.count(t.first, t.last) == t.msgs
}
