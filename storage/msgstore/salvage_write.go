package msgstore

import (
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"

	"petiole/storage"
	"petiole/storage/internal/boltpages"
	"petiole/storage/internal/memtable"
)

// write writes the recovered data to a complete, synced file at path.
func (s *salvage) write(path string) (err error) {
	w, err := newRewriter(path, s.ds.uid, s.ds.mapping.atLeast(s.needs()))
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, w.abort())
		}
	}()
	return w.guard(func() error { return s.fill(w) })
}

func (s *salvage) fill(w *rewriter) error {
	st := storage.State{First: s.st.Last + 1, Last: s.st.Last}
	subs := map[string]*memtable.Subject{}
	pages := map[uint64]*memtable.Page{}
	var spans []memtable.Span
	open := map[uint64][]uint64{} // sequences not yet written to the subject index, by subject ID
	posts := func(id uint64, seqs []uint64) error {
		key := postKey(id, seqs[0])
		v := appendPosts(make([]byte, overhead, overhead+3*len(seqs)+8), seqs[0], seqs)
		return w.putOwned(bucketPost, key, w.ds.post.finish(key, v))
	}
	last := uint64(0) // last sequence written
	add := func(m storage.Message, rec []byte, compress bool) error {
		if st.Msgs == 0 {
			st.First, st.FirstTime = m.Seq, m.Time
		} else {
			spans = memtable.AddGap(pages, spans, last+1, m.Seq-1)
		}
		last = m.Seq
		st.Msgs++
		st.Bytes += m.Size()
		st.LastTime = m.Time
		sub := subs[m.Subject]
		if sub == nil {
			name := string([]byte(m.Subject))
			id, known := s.ids[name]
			if !known {
				id = s.nextID
				s.nextID++
			}
			sub = &memtable.Subject{Name: name, ID: id, First: m.Seq}
			subs[name] = sub
		}
		sub.Msgs++
		sub.Bytes += m.Size()
		sub.Last = m.Seq
		seqs := append(open[sub.ID], m.Seq)
		if len(seqs) == blockPosts {
			if err := posts(sub.ID, seqs); err != nil {
				return err
			}
			seqs = seqs[:0]
		}
		open[sub.ID] = seqs
		return w.chunks.move(m.Seq, rec, compress)
	}
	var failed error
	donated := s.donated
	putDonated := func(below uint64) {
		for ; len(donated) > 0 && donated[0].Seq < below && failed == nil; donated = donated[1:] {
			m := &donated[0]
			failed = errors.Join(add(*m, appendRecord(nil, w.ds.msgs, m.Seq, m), s.compressed), w.slice())
		}
	}
	put := func(m storage.Message, rec []byte, compress bool) {
		putDonated(m.Seq + 1)
		if m.Seq > last && s.exists(m.Seq) && failed == nil {
			failed = add(m, rec, compress)
		}
	}
	var buf []byte
	found := s.extents
	// elsewhere copies messages from the chunk locations remembered in s.extents to the new file.
	// It stops at the first location that starts at or after the sequence below.
	elsewhere := func(below uint64) {
		for ; len(found) > 0 && found[0].first < below; found = found[1:] {
			failed = errors.Join(failed, s.ctx.Err())
			if failed != nil {
				return
			}
			x := found[0]
			v, err := s.f.ReadAt(buf, x.off, int(x.size))
			if err != nil {
				continue // the chunk has become unreadable; its messages are reported as lost
			}
			buf = v
			s.records(x.key[:], v, func(m storage.Message, rec []byte) {
				if m.Seq >= x.first && m.Seq <= x.last {
					put(m, rec, isCompressed(v))
				}
			})
			if failed == nil {
				failed = w.slice()
			}
		}
	}
	if s.walk {
		b := s.buckets[string(bucketMsgs)]
		var v []byte
		if err := s.f.NewWalker(func(boltpages.Damage) {}).Walk(b, func(e boltpages.Entry) (err error) {
			if v, err = e.Value(v); err != nil {
				return nil // skip the unreadable chunk; the first pass over the tree has reported it
			}
			s.records(e.Key, v, func(m storage.Message, rec []byte) {
				if s.exists(m.Seq) {
					elsewhere(m.Seq)
					put(m, rec, isCompressed(v))
				}
			})
			return errors.Join(failed, w.slice())
		}); err != nil {
			return err
		}
	}
	elsewhere(math.MaxUint64)
	putDonated(math.MaxUint64)
	if failed != nil {
		return failed
	}
	if err := w.chunks.flush(); err != nil {
		return err
	}
	if st.Msgs > 0 {
		spans = memtable.AddGap(pages, spans, last+1, st.Last)
	}
	s.report.Lost = s.lost(st, memtable.NewGapSet(pages, spans))
	if s.record != nil {
		for _, kv := range s.record(s.report.Lost) {
			v := append(appendNumbers(make([]byte, overhead), uint64(s.lsn)), kv.Value...)
			s.kvs[kv.Key] = keyedValue{value: w.ds.kv.finish([]byte(kv.Key), v), lsn: s.lsn}
		}
	}
	// Keep the recorded time of the last message even if that message is lost, so that later
	// messages get no earlier time.
	st.LastTime = max(st.LastTime, s.st.LastTime)
	for _, id := range slices.Sorted(maps.Keys(open)) {
		if seqs := open[id]; len(seqs) > 0 {
			if err := errors.Join(posts(id, seqs), w.slice()); err != nil {
				return err
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(subs)) {
		sub := subs[name]
		key := []byte(name)
		x := subjEntry{now: *sub}
		v := x.encode(make([]byte, overhead, overhead+6*binary.MaxVarintLen64))
		if err := errors.Join(w.putOwned(bucketSubj, key, w.ds.subj.finish(key, v)), w.slice()); err != nil {
			return err
		}
	}
	for _, no := range slices.Sorted(maps.Keys(pages)) {
		key := seqKey(no)
		v := make([]byte, overhead, overhead+memtable.PageLen/8)
		for _, word := range pages[no].Bits {
			v = binary.LittleEndian.AppendUint64(v, word)
		}
		if err := errors.Join(w.putOwned(bucketGone, key, w.ds.gone.finish(key, v)), w.slice()); err != nil {
			return err
		}
	}
	for _, k := range slices.Sorted(maps.Keys(s.kvs)) {
		if err := errors.Join(w.putOwned(bucketKV, []byte(k), s.kvs[k].value), w.slice()); err != nil {
			return err
		}
	}
	st.Subjects = len(subs)
	if st.Msgs > 0 {
		st.Deleted = st.Last - st.First + 1 - st.Msgs
	}
	s.report.State, s.report.Kept, s.report.Applied = st, st.Msgs, s.lsn
	if err := w.putState(s.lsn, st, s.nextID, spans); err != nil {
		return err
	}
	return w.close()
}

// lost returns the sequences that should exist but are missing from a file with the given state and
// gaps.
func (s *salvage) lost(st storage.State, gaps *memtable.GapSet) (lost []storage.Span) {
	if s.st.First > s.st.Last {
		return nil
	}
	for seq, ok := s.gone.Next(s.st.First, s.st.Last); ok; seq, ok = s.gone.Next(seq+1, s.st.Last) {
		if st.Msgs == 0 || seq < st.First || gaps.Contains(seq) {
			if n := len(lost); n > 0 && lost[n-1].Last+1 == seq {
				lost[n-1].Last = seq
			} else {
				lost = append(lost, storage.Span{First: seq, Last: seq})
			}
		}
	}
	return lost
}
