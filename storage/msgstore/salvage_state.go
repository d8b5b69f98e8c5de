package msgstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"petiole/storage"
	"petiole/storage/internal/boltpages"
	"petiole/storage/internal/memtable"
)

// This file has steps 1 to 3 of a salvage (see salvage.go): it recovers the store's identity, its
// state and its deletions.

// identity determines which store the file belongs to.
func (s *salvage) identity() error {
	if s.hint != nil {
		s.ds.seals(s.hint.uid)
		return nil
	}
	var newer error
	parse := func(v []byte) ([16]byte, bool) {
		c, err := openIdentity(v)
		if errors.Is(err, errVersion) && newer == nil {
			newer = s.ds.newer(v)
		}
		if err != nil || len(c) != identitySize || c[16] != cipherNone {
			return [16]byte{}, false
		}
		return [16]byte(c), true
	}
	for _, m := range s.f.Metas() {
		buckets, _ := s.root(m)
		b, ok := buckets[string(bucketStore)]
		if !ok {
			continue
		}
		var uid [16]byte
		found := false
		w := s.f.NewWalker(func(boltpages.Damage) {})
		_ = w.Walk(b, func(e boltpages.Entry) error {
			if bytes.Equal(e.Key, keyIdentity) && !found {
				if v, err := e.Value(nil); err == nil {
					uid, found = parse(v)
				}
			}
			return nil
		})
		if newer != nil {
			return newer // a newer format cannot be read or repaired
		}
		if found && (s.highWater == nil || s.highWater.Store == uid) {
			s.ds.seals(uid)
			return nil
		}
	}
	if s.highWater != nil {
		s.ds.seals(s.highWater.Store)
		return nil
	}
	found := map[[16]byte]int{}
	if err := s.scan(func(e boltpages.Entry) error {
		if bytes.Equal(e.Key, keyIdentity) {
			if v, err := e.Value(nil); err == nil {
				if uid, ok := parse(v); ok {
					found[uid]++
				}
			}
		}
		return nil
	}); err != nil {
		return err
	}
	if len(found) != 1 {
		return &storage.CorruptError{File: s.path, Reason: "the store's identity is lost, so no data in the file can be verified; restore the store from a backup"}
	}
	for uid := range found {
		s.ds.seals(uid)
	}
	return nil
}

type summary struct {
	lsn    storage.LSN
	st     storage.State
	nextID uint64
	spans  []memtable.Span
}

// summary reads the store's saved state from buckets, the top-level buckets of one meta page.
func (s *salvage) summary(buckets map[string]boltpages.Bucket) (sum summary, ok bool) {
	b, ok := buckets[string(bucketStore)]
	if !ok {
		return sum, false
	}
	ok = false
	w := s.f.NewWalker(func(d boltpages.Damage) { s.damaged("bucket %q: %v", bucketStore, &d) })
	_ = w.Walk(b, func(e boltpages.Entry) error {
		if bytes.Equal(e.Key, keyState) && !ok {
			if v, err := e.Value(nil); err == nil {
				sum, ok = s.parseState(v)
			}
		}
		return nil
	})
	return sum, ok
}

func (s *salvage) parseState(v []byte) (sum summary, ok bool) {
	c, err := s.ds.store.open(keyState, v)
	if err == nil {
		sum.lsn, sum.st, sum.nextID, sum.spans, err = decodeState(c)
	}
	if err == nil && (sum.st.Last == math.MaxUint64 || sum.st.First > sum.st.Last+1 || sum.st.Msgs > 0 && sum.st.First == 0) {
		err = errLayout
	}
	return sum, err == nil
}

// state chooses which saved state of the store (its LSN, counters and sequence range) the salvage
// reconstructs.
func (s *salvage) state() error {
	s.meta = -1
	var sum summary
	found := false
	for i, m := range s.f.Metas() {
		buckets, damage := s.root(m)
		got, ok := s.summary(buckets)
		if i == 0 {
			for _, d := range damage {
				s.damaged("bucket of buckets: %v", &d)
			}
			// Read messages from the newest tree, even if the store's state is unreadable in it.
			s.meta, s.buckets = i, buckets
		}
		if ok && (!found || got.lsn > sum.lsn) {
			sum, found = got, true
			s.whole = i == 0
			if len(s.buckets) == 0 {
				s.meta, s.buckets = i, buckets
			}
		}
		if s.whole {
			break
		}
	}
	want := storage.LSN(0) // the LSN known to have been durable
	if s.highWater != nil {
		want = s.highWater.Applied
	}
	if s.hint != nil {
		want = s.hint.applied
	}
	// Use the state saved by the file's last commit if it is at least as new as the LSN known to be
	// durable. An older state is acceptable too, if the store is not open and the log still has all
	// later records.
	if s.whole && (sum.lsn >= want || s.hint == nil && s.logFrom > 0 && sum.lsn+1 >= s.logFrom) {
		s.lsn, s.st, s.nextID, s.spans = sum.lsn, sum.st, sum.nextID, sum.spans
		return nil
	}
	s.whole = false
	if s.hint != nil {
		s.damaged("the state of the store in the file is lost or outdated; the state in memory is used")
		h := s.hint
		s.lsn, s.nextID, s.spans = h.applied, h.nextID, h.spans
		s.st = storage.State{First: h.first, Last: h.last}
		if s.highWater != nil && s.highWater.Applied == h.applied {
			s.st.LastTime = s.highWater.LastTime
		}
		return nil
	}
	if !found || sum.lsn < want {
		// Search all pages of the file, because a newer state may survive in a page that the tree
		// no longer reaches.
		if err := s.scan(func(e boltpages.Entry) error {
			if bytes.Equal(e.Key, keyState) {
				if v, err := e.Value(nil); err == nil {
					if got, ok := s.parseState(v); ok && (!found || got.lsn > sum.lsn) && (s.highWater == nil || got.lsn <= s.highWater.Applied) {
						sum, found = got, true
					}
				}
			}
			return nil
		}); err != nil {
			return err
		}
	}
	switch {
	case found && sum.lsn >= want:
		s.damaged("the state of the store at the last commit is lost; the state at LSN %d is used", sum.lsn)
		s.lsn, s.st, s.nextID, s.spans = sum.lsn, sum.st, sum.nextID, sum.spans
	case s.highWater != nil:
		s.damaged("the state of the store is lost; the state at LSN %d is rebuilt from the floor file", s.highWater.Applied)
		s.lsn = s.highWater.Applied
		s.st = storage.State{First: max(s.highWater.First, 1), Last: s.highWater.Last, LastTime: s.highWater.LastTime}
		if found {
			// The high-water mark lacks the long gaps in the sequences and the next subject ID, so
			// take them from the outdated state.
			s.spans, s.nextID = sum.spans, sum.nextID
		}
	default:
		return &storage.CorruptError{File: s.path, Reason: "no state of the store can be found in it, and there is no intact floor file; restore the store from a backup"}
	}
	return nil
}

// deletions finds out which sequences hold no message.
func (s *salvage) deletions() error {
	parse := func(k, v []byte) (uint64, *memtable.Page, bool) {
		p := &memtable.Page{}
		if len(k) != 8 || len(v) != overhead+8*len(p.Bits) {
			return 0, nil, false
		}
		c, err := s.ds.gone.open(k, v)
		if err != nil {
			return 0, nil, false
		}
		for i := range p.Bits {
			p.Bits[i] = binary.LittleEndian.Uint64(c[8*i:])
		}
		return binary.BigEndian.Uint64(k), p, true
	}
	add := func(no uint64, p *memtable.Page) {
		if q := s.pages[no]; q != nil {
			for i := range q.Bits {
				q.Bits[i] |= p.Bits[i]
			}
			return
		}
		s.pages[no] = p
	}
	s.each(bucketGone, func(k, v []byte, e boltpages.Entry) bool {
		no, p, ok := parse(k, v)
		if ok {
			add(no, p)
		} else {
			s.damaged("deletion bitmaps, page %d: the one under key %x fails its checksum", e.Page, k)
		}
		return ok
	})
	hidden := s.hidden[string(bucketGone)]
	switch {
	case len(hidden) == 0 && s.whole:
	case s.hint != nil:
		for no, p := range s.hint.pages {
			if !s.whole || hides(hidden, seqKey(no)) {
				add(no, p)
			}
		}
	default:
		if err := s.scan(func(e boltpages.Entry) error {
			if len(e.Key) != 8 || s.whole && !hides(hidden, e.Key) {
				return nil
			}
			if v, err := e.Value(nil); err == nil {
				if no, p, ok := parse(e.Key, v); ok {
					add(no, p)
				}
			}
			return nil
		}); err != nil {
			return err
		}
		if !s.whole {
			hidden = []boltpages.Damage{{}}
		}
		for _, d := range hidden {
			from, to := uint64(0), uint64(math.MaxUint64)
			if len(d.Low) >= 8 {
				from = binary.BigEndian.Uint64(d.Low)
				if len(d.Low) > 8 && from < math.MaxUint64 {
					from++
				}
			}
			if len(d.High) >= 8 {
				to = binary.BigEndian.Uint64(d.High)
				if len(d.High) == 8 && to > 0 {
					to--
				}
			}
			from, to = max(from, s.st.First/memtable.PageLen), min(to, s.st.Last/memtable.PageLen)
			if from <= to && s.st.First <= s.st.Last {
				s.report.Doubtful = append(s.report.Doubtful, storage.Span{
					First: max(from*memtable.PageLen, s.st.First), Last: min(to*memtable.PageLen+memtable.PageLen-1, s.st.Last),
				})
			}
		}
		s.report.Doubtful = merge(s.report.Doubtful)
	}
	s.gone = memtable.NewGapSet(s.pages, s.spans)
	return nil
}

// merge sorts spans and joins those that touch.
func merge(spans []storage.Span) []storage.Span {
	slices.SortFunc(spans, func(a, b storage.Span) int { return cmp.Compare(a.First, b.First) })
	out := spans[:0]
	for _, s := range spans {
		if n := len(out); n > 0 && (s.First <= out[n-1].Last || s.First == out[n-1].Last+1) {
			out[n-1].Last = max(out[n-1].Last, s.Last)
		} else {
			out = append(out, s)
		}
	}
	return out
}
