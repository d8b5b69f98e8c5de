package msgstore

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
	"petiole/storage/internal/memtable"
)

// Info describes a store's file as of its last checkpoint. It does not include log records after
// Applied.
type Info struct {
	File    string
	State   storage.State
	Applied storage.LSN
	// Size is the file's length in bytes: used pages + Free + Ahead.
	Size  int64
	Free  int64 // bytes in free pages
	Ahead int64 // bytes after the last page ever used
	// Compressed says that the file has had a compressed chunk.
	Compressed bool
}

// Inspect reads the counters and sizes of the store in dir, without changing anything.
func Inspect(dir string) (Info, error) {
	ds, err := openReadOnly(dir, true)
	if err != nil {
		return Info{}, err
	}
	info, err := ds.inspect()
	return info, errors.Join(err, ds.close())
}

func openReadOnly(dir string, free bool) (*diskStore, error) {
	path := filepath.Join(dir, FileName)
	db, err := boltfile.OpenReadOnly(path, free)
	if err != nil {
		return nil, err
	}
	if err := boltfile.CheckBranches(db); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return newDiskStore(path, db), nil
}

func (ds *diskStore) inspect() (Info, error) {
	info := Info{File: ds.path}
	fi, err := os.Stat(ds.path)
	if err != nil {
		return info, fmt.Errorf("inspect message store: %w", err)
	}
	info.Size = fi.Size()
	info.Free = int64(ds.db.Stats().FreePageN) * int64(ds.db.Info().PageSize)
	err = ds.view(func(tx *bbolt.Tx) error {
		info.Ahead = max(info.Size-tx.Size(), 0)
		if err := ds.identify(tx); err != nil {
			return err
		}
		info.Compressed = formsOf(tx)&compressedForm != 0
		var err error
		info.Applied, info.State, _, _, err = ds.readState(tx)
		return err
	})
	if err != nil {
		return info, fmt.Errorf("inspect message store: %w", err)
	}
	return info, nil
}

// Rebuilt reports whether err, from Verify, is damage to an index that the store rebuilds
// automatically.
func Rebuilt(err error) bool { return errors.Is(err, errDamagedIndex) }

// Verify reads the whole store in dir without changing it. It checks every value against its
// checksum, the summaries and indexes against the messages, and the file's structure. It calls
// found for each damage, with an error that is or wraps a *storage.CorruptError. [Rebuilt]
// identifies the damage that the next start repairs. Verify returns an error if nothing can be read
// at all.
func Verify(dir string, found func(error)) (Info, error) {
	return VerifyWithProgress(dir, found, func(_, _ uint64) {})
}

// VerifyWithProgress is like [Verify], and keeps reporting how many bytes of the messages it has read.
func VerifyWithProgress(dir string, found func(error), progress func(done, total uint64)) (Info, error) {
	ds, err := openReadOnly(dir, false)
	if err != nil {
		return Info{}, err
	}
	info, err := ds.inspect()
	if err == nil {
		ds.verifyHighWater(info, found)
		ds.verify(found, progress)
	}
	boltfile.Check(ds.db, found)
	return info, errors.Join(err, ds.close())
}

// verifyHighWater compares the file with its high-water mark, if there is one.
func (ds *diskStore) verifyHighWater(info Info, found func(error)) {
	f, err := ReadHighWaterMark(filepath.Dir(ds.path))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return
	case err != nil:
		found(err)
		return
	}
	if foreign := f.Store != ds.uid; foreign || info.Applied < f.Applied {
		found(&StaleError{
			File: ds.path, Foreign: foreign, Applied: info.Applied, HighWater: f,
			Lost: storage.Span{First: info.State.Last + 1, Last: f.Last},
		})
	}
	if err := ds.view(func(tx *bbolt.Tx) error {
		if uint64(tx.ID()) != f.Txid || f.File == 0 || ds.fileID(tx) != f.File {
			return nil
		}
		if sum, err := ds.freeSum(f.Txid); err != nil || sum != f.FreeSum {
			return ds.corruptIndex("list of free pages", cmp.Or(err, errChecksum))
		}
		return nil
	}); err != nil {
		found(err)
	}
}

// verification collects the data that Verify cross-checks. It keeps nothing for each message, because
// a stream may be far larger than the memory.
type verification struct {
	ds       *diskStore
	found    func(error)
	progress func(done, total uint64)
	st       storage.State
	notes    deletions
	subs     map[string]*memtable.Subject // the stored subject summaries
	sums     map[string]*subjectSum       // what the intact messages add up to
	seed     maphash.Seed
	lost     uint64 // number of damaged or missing messages
	// lostBitmaps is set if deletion bitmaps are damaged, so that it is unknown which messages should
	// exist.
	lostBitmaps bool
	whole       bool // all values were readable, so totals can be compared
}

// subjectSum describes the messages of one subject.
type subjectSum struct {
	memtable.Subject
	fingerprint uint64 // the sum of the hashes of their sequences
}

func (ds *diskStore) verify(found func(error), progress func(done, total uint64)) {
	v := &verification{
		ds: ds, found: found, progress: progress, whole: true,
		subs: map[string]*memtable.Subject{}, sums: map[string]*subjectSum{}, seed: maphash.MakeSeed(),
	}
	// Run each check in its own transaction. An invalid page aborts a transaction, and the other
	// checks must still run.
	for _, step := range []func(*bbolt.Tx) error{v.state, v.goneAndSubjects, v.messages, v.postings, v.kvs} {
		if err := ds.view(step); err != nil {
			v.whole = false
			found(err)
		}
	}
}

// index reports damage to an index.
func (v *verification) index(format string, args ...any) {
	v.whole = false
	v.found(v.ds.corruptIndex(fmt.Sprintf(format, args...), errDamagedIndex))
}

func (v *verification) state(tx *bbolt.Tx) (err error) {
	_, v.st, _, v.notes.spans, err = v.ds.readState(tx)
	return err
}

func (v *verification) goneAndSubjects(tx *bbolt.Tx) error {
	v.notes.pages, _ = v.ds.readPages(tx, func(key []byte, err error) {
		v.index("index of deleted messages, page %x: %v", key, err)
		v.lostBitmaps = true
	})
	c := tx.Bucket(bucketSubj).Cursor()
	for k, val := c.First(); k != nil; k, val = c.Next() {
		s, ok, err := v.ds.decodeSubject(tx, k, val)
		if err != nil {
			v.whole = false
			v.found(err)
			continue
		}
		if !ok {
			continue
		}
		v.subs[s.Name] = &s
	}
	return nil
}

var errUnaccounted = errors.New("it is missing, and not among the deleted ones")

// damageRun makes one finding of neighbouring messages that have the same damage.
type damageRun struct {
	ds             *diskStore
	found          func(error)
	first, last, n uint64
	cause          error
}

func (r *damageRun) add(seq uint64, cause error) {
	if !errors.Is(cause, r.cause) {
		r.end()
		r.first, r.cause = seq, cause
	}
	r.last = seq
	r.n++
}

// end reports the run, if one has begun.
func (r *damageRun) end() {
	if r.n > 1 {
		r.cause = fmt.Errorf("%w (likewise %d more, up to message %d)", r.cause, r.n-1, r.last)
	}
	if r.n > 0 {
		r.found(r.ds.corrupt(r.first, r.cause))
	}
	r.n, r.cause = 0, nil
}

// exists is false for a message that is deleted, or that an unfinished checkpoint has left.
func (v *verification) exists(seq uint64) bool {
	return v.st.First <= seq && seq <= v.st.Last && !v.notes.has(seq)
}

// messages reads all messages, and compares them with the stored counters of the store and of each
// subject.
func (v *verification) messages(tx *bbolt.Tx) error {
	ds, st, sums := v.ds, v.st, v.sums
	var msgs, bytes uint64
	expect := st.First // the next sequence that must be present or deleted
	run := damageRun{ds: ds, found: v.found}
	defer run.end()
	missing := func(to uint64) {
		if st.Msgs == 0 || v.lostBitmaps {
			return
		}
		for seq := expect; seq < to; seq++ {
			if i := slices.IndexFunc(v.notes.spans, func(s memtable.Span) bool { return s.First <= seq && seq <= s.Last }); i >= 0 {
				seq = v.notes.spans[i].Last
				continue
			}
			if !v.notes.has(seq) {
				v.lost++
				run.add(seq, errUnaccounted)
			}
		}
	}
	message := func(m storage.Message, err error) {
		if !v.exists(m.Seq) {
			return
		}
		if m.Seq < expect {
			v.found(ds.corrupt(m.Seq, errors.New("it is out of order")))
			v.whole = false
			return
		}
		missing(m.Seq)
		expect = m.Seq + 1
		if err != nil {
			v.lost++
			run.add(m.Seq, err)
			return
		}
		run.end()
		msgs++
		bytes += m.Size()
		sum := sums[m.Subject]
		if sum == nil {
			sum = &subjectSum{First: m.Seq}
			sums[strings.Clone(m.Subject)] = sum
		}
		sum.Msgs++
		sum.Bytes += m.Size()
		sum.Last = m.Seq
		sum.fingerprint += maphash.Comparable(v.seed, m.Seq)
	}
	c := tx.Bucket(bucketMsgs).Cursor()
	last := uint64(0) // last sequence of the previous chunk
	for k, val := c.First(); k != nil; k, val = c.Next() {
		base, err := ds.chunkKey(k)
		if err != nil {
			v.found(err)
			continue
		}
		ck, err := ds.openChunk(k, val)
		if err != nil {
			v.found(ds.corruptIndex(fmt.Sprintf("chunk of messages from %d on", base), err))
			ds.rescue(k, val, func(m storage.Message, _ []byte) { message(m, nil) })
			continue
		}
		if base <= last && last != 0 {
			v.found(ds.corruptIndex(fmt.Sprintf("chunk of messages from %d on", base), fmt.Errorf("the one before it goes to %d", last)))
			v.whole = false
		}
		last = ck.last()
		for i := range ck.n {
			message(ck.message(ds.msgs, i))
		}
		v.progress(bytes, st.Bytes)
	}
	missing(st.Last + 1)
	if !v.whole || v.lost > 0 {
		return nil // some data was unreadable, so the sums cannot match the stored counters
	}
	if msgs != st.Msgs || bytes != st.Bytes {
		v.found(ds.corruptIndex("summary of the store", fmt.Errorf("it says %d messages of %d bytes, there are %d of %d", st.Msgs, st.Bytes, msgs, bytes)))
	}
	if len(sums) != st.Subjects {
		v.found(ds.corruptIndex("summary of the store", fmt.Errorf("it says %d subjects, there are %d", st.Subjects, len(sums))))
	}
	for name, sum := range sums {
		s := v.subs[name]
		if s == nil {
			v.index("subject %q has messages and no summary", name)
		} else if s.Msgs != sum.Msgs || s.Bytes != sum.Bytes || s.First != sum.First || s.Last < sum.Last {
			v.index("summary of subject %q says %d messages, %d to %d; there are %d, %d to %d", name, s.Msgs, s.First, s.Last, sum.Msgs, sum.First, sum.Last)
		}
	}
	for name := range v.subs {
		if sums[name] == nil {
			v.index("summary of subject %q, which has no messages", name)
		}
	}
	return nil
}

// postings checks that the subject index lists every message under its subject.
func (v *verification) postings(tx *bbolt.Tx) error {
	fingerprints := map[uint64]uint64{} // by subject ID
	v.eachPosting(tx, func(id, seq uint64) { fingerprints[id] += maphash.Comparable(v.seed, seq) })
	if !v.whole || v.lost > 0 {
		return nil
	}
	differing := map[uint64]*memtable.Subject{}
	for name, s := range v.subs {
		if fingerprints[s.ID] != v.sums[name].fingerprint {
			differing[s.ID] = s
		}
	}
	if len(differing) == 0 {
		return nil
	}
	// An entry too many is no damage, so look up the messages of these subjects.
	posted := map[uint64]uint64{}
	msgs := tx.Bucket(bucketMsgs).Cursor()
	v.eachPosting(tx, func(id, seq uint64) {
		if s := differing[id]; s != nil && v.hasSubject(msgs, seq, s.Name) {
			posted[id]++
		}
	})
	for id, s := range differing {
		if posted[id] != s.Msgs {
			v.index("index of subject %q leads to %d of its %d messages", s.Name, posted[id], s.Msgs)
		}
	}
	return nil
}

// eachPosting calls fn once for each existing message that the index lists under a subject's ID.
func (v *verification) eachPosting(tx *bbolt.Tx, fn func(id, seq uint64)) {
	b := &block{c: tx.Bucket(bucketPost).Cursor()}
	var seqs []uint64
	var last uint64 // the index may list a sequence twice
	for b.k, b.v = b.c.First(); b.k != nil; b.k, b.v = b.c.Next() {
		if len(b.k) != 16 {
			v.index("index of subjects: %v", errLayout)
			continue
		}
		if id := binary.BigEndian.Uint64(b.k); id != b.id {
			b.id, last = id, 0
		}
		var err error
		if seqs, err = v.ds.posts(b, seqs[:0]); err != nil {
			v.whole = false
			v.found(fmt.Errorf("%w: %w", errDamagedIndex, err))
			continue
		}
		for _, seq := range seqs {
			if seq > last && v.exists(seq) {
				fn(b.id, seq)
			}
			last = max(last, seq)
		}
	}
}

// hasSubject reports whether the file has the message seq, with that subject.
func (v *verification) hasSubject(msgs *bbolt.Cursor, seq uint64, subject string) bool {
	ck, err := v.ds.openChunk(seekChunk(msgs, seq))
	if err != nil {
		return false
	}
	i, ok := ck.find(seq)
	if !ok {
		return false
	}
	m, err := ck.message(v.ds.msgs, i)
	return err == nil && m.Subject == subject
}

func (v *verification) kvs(tx *bbolt.Tx) error {
	c := tx.Bucket(bucketKV).Cursor()
	for k, val := c.First(); k != nil; k, val = c.Next() {
		if _, err := v.ds.kv.open(k, val); err != nil {
			v.found(v.ds.corruptIndex(fmt.Sprintf("state under key %q", k), err))
		}
	}
	return nil
}
