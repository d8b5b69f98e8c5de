package memtable

import (
	"slices"

	"petiole/storage"
)

// RepairHints is what a table knows about its disk store. A repair uses it where the file is
// damaged.
type RepairHints struct {
	First  uint64 // no message with a lower sequence exists
	Last   uint64 // the highest sequence that the disk store can hold
	Pages  map[uint64]*Page
	Spans  []Span
	NextID uint64            // a subject ID above all that the table may assign while the repair runs
	IDs    map[string]uint64 // IDs of the subjects in memory
}

// idsAhead is the number of subject IDs reserved for subjects that the table adds during a repair.
// When the repair itself needs a new ID, because a subject's ID is neither in memory nor in the old
// file, it takes one above the reserved range.
const idsAhead = 1 << 32

// Hints returns t's RepairHints.
func Hints(t *Table) RepairHints {
	t.mu.RLock()
	defer t.mu.RUnlock()
	k := RepairHints{
		First: t.first, Last: t.diskEnd() - 1, NextID: t.nextID + idsAhead, Spans: t.gaps.spans,
		Pages: make(map[uint64]*Page, len(t.gaps.pages)), IDs: make(map[string]uint64, len(t.subjects)),
	}
	k.First = min(k.First, k.Last+1)
	for no, p := range t.gaps.pages {
		q := *p // copy the bitmap, because the table keeps changing the original
		k.Pages[no] = &q
	}
	for name, s := range t.subjects {
		k.IDs[name] = s.id
	}
	return k
}

// Rebase switches t to a rebuilt disk store, which may have lost messages. fresh is an unused table
// restored from that store, and lsn is the last log record that the store reflects. Subjects have
// the same IDs in both tables. Rebase replays t's unsaved changes onto fresh, and then replaces t's
// contents and counters with fresh's. lost holds the sequences that the repair lost; Rebase returns
// those that still existed in t.
//
// No checkpoint may run meanwhile. The table's writer and readers block while the changes since the
// last Freeze are replayed.
func Rebase(t, fresh *Table, lsn storage.LSN, lost []storage.Span) ([]storage.Span, error) {
	t.mu.RLock()
	frozen := t.frozen
	t.mu.RUnlock()
	overlay := func(f *set) error {
		if f == nil || f.lsn <= lsn {
			return nil // the rebuilt disk store already has these changes
		}
		if err := fresh.overlay(f, f.state.First, f.state.Last, f.state.LastTime); err != nil {
			return err
		}
		fresh.Freeze(f.lsn, f.kvs)
		return nil
	}
	if err := overlay(frozen); err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, storage.ErrClosed
	}
	if t.frozen != frozen {
		if err := overlay(t.frozen); err != nil {
			return nil, err
		}
	}
	if err := fresh.overlay(t.active, t.first, t.last, t.lastTime); err != nil {
		return nil, err
	}
	had := t.existing(lost)
	// Do not return the memory of t's old unsaved changes to the pool, because readers may still
	// use it. The garbage collector frees it.
	t.msgs, t.bytes, t.first, t.last = fresh.msgs, fresh.bytes, fresh.first, fresh.last
	t.firstTime, t.lastTime = fresh.firstTime, fresh.lastTime
	t.gaps, t.live, t.subjects, t.list = fresh.gaps, fresh.live, fresh.subjects, fresh.list
	t.complete, t.broken, t.damage, t.hidden = fresh.complete, nil, nil, nil
	t.absent, t.lookups = fresh.absent, lookupCache{}
	t.names = nil // drop the Bloom filter: it may lack subjects that the rebuilt store has
	t.counters.invalidate()
	t.totals = nil
	t.evictions++
	t.listGen++
	t.nextID = max(t.nextID, fresh.nextID)
	t.gen, t.active, t.frozen = fresh.gen, fresh.active, fresh.frozen
	t.front, t.frontThrough = nil, 0
	return had, nil
}

// existing returns the parts of spans whose sequences still hold messages.
func (t *Table) existing(spans []storage.Span) (out []storage.Span) {
	if t.msgs == 0 {
		return nil
	}
	for _, s := range spans {
		from, to := max(s.First, t.first), min(s.Last, t.last)
		for seq, ok := t.gaps.next(from, to); ok; seq, ok = t.gaps.next(seq+1, to) {
			if n := len(out); n > 0 && out[n-1].Last+1 == seq {
				out[n-1].Last = seq
			} else {
				out = append(out, storage.Span{First: seq, Last: seq})
			}
		}
	}
	return out
}

// overlay replays onto t the unsaved changes s of another table. first, last and lastTime are the
// other table's sequence range and the time of its last message.
func (t *Table) overlay(s *set, first, last uint64, lastTime int64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.purged && t.msgs > 0 {
		t.purgeAll()
	}
	if s.purged {
		t.active.purged = true
	}
	removed := slices.Clone(s.removed)
	slices.Sort(removed)
	for _, seq := range removed {
		if t.exists(seq) {
			if _, err := t.remove(seq); err != nil {
				return err
			}
		}
	}
	for t.msgs > 0 && t.first < first {
		if _, err := t.remove(t.first); err != nil {
			return err
		}
	}
	for seq, sl := range s.messages() {
		if seq > t.last+1 {
			t.skip(seq - 1)
		}
		had, err := t.lookup(sl.subj.name)
		if err != nil {
			return err
		}
		if had == nil {
			n := &subj{name: sl.subj.name, id: sl.subj.id, recent: make([]uint64, 0, 2)}
			t.subjects[n.name] = n
			t.list = append(t.list, n)
			t.nextID = max(t.nextID, n.id+1)
		}
		if _, err := t.append(new(sl.stored(seq))); err != nil {
			return err
		}
	}
	t.skip(last)
	if t.msgs == 0 {
		t.first, t.firstTime = t.last+1, 0
	}
	t.lastTime = lastTime
	return nil
}
