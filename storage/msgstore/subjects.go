package msgstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/memtable"
)

// If a checkpoint changes few subjects, their summaries and postings go into its last transaction.
// If it changes many, as in a key-value bucket, they are staged: they are written in earlier
// transactions, and take effect when the last one commits the state.
//
//	key "staged"      subject "a"                          valid summary of "a"
//	begun 7, done 7   as of 3: …                           as of 3
//	begun 8, done 7   as of 8: msgs 5 …, before: msgs 4 …  before
//	begun 8, done 8   as of 8: msgs 5 …, before: msgs 4 …  as of 8
//
// Staging 8 begins with its first transaction and is done with the checkpoint's last. Each summary
// carries the number of its staging, which shows whether it is in effect. A staging only adds
// postings. If Open finds an unfinished staging, postings above the state's last sequence are
// ignored.
//
// Afterwards, further transactions delete the subjects without messages and the postings of deleted
// messages. If the staging or this cleanup is interrupted, the next checkpoint first sweeps all
// subjects.

// staging is the value stored under the key "staged". A checkpoint that changes many subjects
// writes them over several transactions. Such a write is called a staging, and stagings are
// numbered. The fields hold the numbers of the last staging that was begun, finished and cleaned
// up.
type staging struct{ begun, done, swept uint64 }

func (ds *diskStore) readStaging(tx *bbolt.Tx) (s staging, err error) {
	v := tx.Bucket(bucketStore).Get(keyStaged)
	if v == nil {
		return s, nil
	}
	c, err := ds.store.open(keyStaged, v)
	if err == nil {
		c, err = decodeNumbers(c, &s.begun, &s.done, &s.swept)
	}
	if err == nil && len(c) > 0 {
		err = errLayout
	}
	if err != nil {
		err = ds.corruptIndex("state of a checkpoint", err)
	}
	return s, err
}

func (ds *diskStore) putStaging(tx *bbolt.Tx, s staging) error {
	v := appendNumbers(make([]byte, overhead, overhead+3*binary.MaxVarintLen64), s.begun, s.done, s.swept)
	return tx.Bucket(bucketStore).Put(keyStaged, ds.store.finish(keyStaged, v))
}

// subjEntry is the value stored under a subject's name. A subject without messages has no entry.
type subjEntry struct {
	tag uint64           // number of the multi-transaction write (staging) that stored the entry, or 0
	now memtable.Subject // the summary that is valid once the write numbered tag has finished
	old memtable.Subject // the summary that is valid until then
}

// at returns whichever of the entry's two summaries is in effect. done is the number of the last
// multi-transaction write of subjects that has finished (see staging).
func (e *subjEntry) at(done uint64) memtable.Subject {
	if e.tag > done {
		return e.old
	}
	return e.now
}

// encode appends the content of e.
func (e *subjEntry) encode(v []byte) []byte {
	v = binary.AppendUvarint(v, e.tag)
	v = appendNumbers(v, e.now.ID, e.now.Msgs, e.now.Bytes, e.now.First, e.now.Last-e.now.First)
	if e.tag > 0 {
		v = appendNumbers(v, e.old.ID, e.old.Msgs, e.old.Bytes, e.old.First, e.old.Last-e.old.First)
	}
	return v
}

func decodeEntry(name string, c []byte) (e subjEntry, err error) {
	c, err = decodeNumbers(c, &e.tag)
	e.now.Name, e.old.Name = name, name
	if err == nil {
		c, err = decodeNumbers(c, &e.now.ID, &e.now.Msgs, &e.now.Bytes, &e.now.First, &e.now.Last)
	}
	if err == nil && e.tag > 0 {
		c, err = decodeNumbers(c, &e.old.ID, &e.old.Msgs, &e.old.Bytes, &e.old.First, &e.old.Last)
	}
	if err == nil && len(c) > 0 {
		err = errLayout
	}
	e.now.Last += e.now.First
	e.old.Last += e.old.First
	return e, err
}

// parseSubject verifies and decodes a subject's entry.
func (ds *diskStore) parseSubject(k, v []byte) (subjEntry, error) {
	c, err := ds.subj.open(k, v)
	var e subjEntry
	if err == nil {
		e, err = decodeEntry(string(k), c)
	}
	if err != nil {
		return e, ds.damagedSummary(k, err)
	}
	return e, nil
}

func (ds *diskStore) damagedSummary(name []byte, err error) error {
	return ds.corruptIndex(fmt.Sprintf("summary of subject %q", name), fmt.Errorf("%w: %w", errDamagedIndex, err))
}

// decodeSubject decodes a subject's entry, and returns the summary that is in effect. ok is false
// if the subject has no messages.
func (ds *diskStore) decodeSubject(tx *bbolt.Tx, k, v []byte) (s memtable.Subject, ok bool, err error) {
	e, err := ds.parseSubject(k, v)
	if err != nil {
		return s, false, err
	}
	var st staging
	if e.tag > 0 {
		if st, err = ds.readStaging(tx); err != nil {
			return s, false, err
		}
	}
	s = e.at(st.done)
	return s, s.Msgs > 0, nil
}

// putEntry stores e under the name e.now.Name.
func (ds *diskStore) putEntry(b *bbolt.Bucket, e *subjEntry, mem *arena) error {
	key := []byte(e.now.Name)
	return b.Put(key, ds.subj.finish(key, e.encode(mem.take(overhead + 11*binary.MaxVarintLen64)[:overhead])))
}

func (ds *diskStore) putSubject(b *bbolt.Bucket, s memtable.Subject, mem *arena) error {
	return ds.putEntry(b, &subjEntry{now: s}, mem)
}

// changed is a subject that a checkpoint changes.
type changed struct {
	memtable.Subject
	seqs []uint64 // sequences of the messages that the checkpoint adds to the subject
}

// cost estimates the bytes needed to write the subject.
func (c *changed) cost() int { return len(c.Name) + 64 + 3*len(c.seqs) }

// subjectWriter tracks a checkpoint's progress through the changed subjects.
type subjectWriter struct {
	ready  bool
	sliced bool       // the subjects do not fit one transaction
	tag    uint64     // number of this write if it takes several transactions (see staging), or 0
	order  []*changed // subjects whose summaries remain to be written
	posts  []*changed // subjects whose new sequences remain to be indexed; nil until writing starts
	drops  []*changed // subjects whose deleted sequences are removed from the index afterwards
	empty  []*changed // subjects whose summaries are deleted last, sorted by name
	seqs   []uint64   // reusable buffer
	// firstNew is the lowest ID of the subjects that are new to the file.
	firstNew uint64
	steps    int // number of calls of pace so far
}

// pace is called before the work on each subject, and reports whether tx has changed so many pages
// that it should be committed. Scattered subjects change a page each, and a long sync of this file
// would delay the log's syncs. pace also yields the processor. Otherwise log commits would wait for
// whole time slices while the garbage collector uses the other cores.
func (u *subjectWriter) pace(tx *bbolt.Tx) (full bool) {
	const every = 64
	u.steps++
	if u.steps%every != 0 {
		return false
	}
	runtime.Gosched()
	stats := tx.Stats()
	return stats.GetNodeCount()*int64(tx.DB().Info().PageSize) >= 2*sliceBytes
}

// prepareSubjects collects and sorts the subjects to write.
func (w *writer) prepareSubjects() error {
	u := &w.subs
	if u.ready {
		return nil
	}
	u.ready = true
	seqs, ends := w.f.Added()
	subs := make([]changed, 0, len(ends))
	from, size := 0, 0
	if err := w.f.Subjects(func(s memtable.Subject) error {
		end := ends[len(subs)]
		subs = append(subs, changed{s, seqs[from:end]})
		size += subs[len(subs)-1].cost()
		from = end
		return nil
	}); err != nil {
		return err
	}
	// Sort by key: bbolt keeps a transaction's additions to a leaf in one slice, and random inserts
	// into a long slice are quadratic. Of two subjects with the same name, the newer one has the
	// higher ID and comes last.
	u.order = make([]*changed, len(subs))
	for i := range subs {
		u.order[i] = &subs[i]
	}
	slices.SortFunc(u.order, func(a, b *changed) int {
		if c := strings.Compare(a.Name, b.Name); c != 0 {
			return c
		}
		return cmp.Compare(a.ID, b.ID)
	})
	// Split a large write over several transactions. The exception is an existing file after a
	// purge, or one whose subject index is being rebuilt: it must change in a single transaction.
	u.sliced = size > w.ds.slice && (w.newFile || !w.f.Purged() && !w.ds.badPosts.Load())
	return nil
}

// byID returns subs sorted by ID, which is their order in the subject index.
func byID(subs []*changed) []*changed {
	subs = slices.Clone(subs)
	slices.SortFunc(subs, func(a, b *changed) int { return cmp.Compare(a.ID, b.ID) })
	return subs
}

// sliceSubjects is for a checkpoint whose subjects need several transactions. It writes as many
// subjects as still fit into tx, and reports whether all are written.
func (w *writer) sliceSubjects(tx *bbolt.Tx) (done bool, err error) {
	u, ds := &w.subs, w.ds
	if !u.sliced {
		return true, nil
	}
	subj, posts := tx.Bucket(bucketSubj), tx.Bucket(bucketPost)
	subj.FillPercent, posts.FillPercent = 0.9, 0.8
	st, err := ds.readStaging(tx)
	if err != nil {
		return false, err
	}
	if u.posts == nil {
		u.posts = byID(u.order)
		if !w.newFile {
			st.begun++
			u.tag, u.drops = st.begun, u.posts
			for _, s := range u.order {
				if s.Msgs == 0 {
					u.empty = append(u.empty, s)
				}
			}
			if err := ds.putStaging(tx, st); err != nil {
				return false, err
			}
		}
	}
	// Reuse one cursor per bucket for all lookups, because every new cursor allocates memory for
	// its path through the tree.
	subjAt, postsAt := subj.Cursor(), posts.Cursor()
	for ; len(u.order) > 0; u.order = u.order[1:] {
		if w.bytes >= ds.slice || u.pace(tx) {
			return false, nil
		}
		s := u.order[0]
		if err := w.stage(subjAt, s.Subject, st.done); err != nil {
			return false, fmt.Errorf("subject %q: %w", s.Name, err)
		}
		w.bytes += len(s.Name) + 64
	}
	for ; len(u.posts) > 0; u.posts = u.posts[1:] {
		if w.bytes >= ds.slice || u.pace(tx) {
			return false, nil
		}
		s := u.posts[0]
		if err := ds.writePosts(postsAt, s.Subject, s.seqs, !w.newFile, &w.mem, &u.seqs); err != nil {
			return false, err
		}
		w.bytes += 32 + 3*len(s.seqs)
	}
	return true, nil
}

// stage stores a subject's new summary next to its current one. The new one takes effect when the
// checkpoint's last transaction commits.
func (w *writer) stage(c *bbolt.Cursor, s memtable.Subject, done uint64) error {
	ds, b, key := w.ds, c.Bucket(), []byte(s.Name)
	if w.newFile {
		if s.Msgs == 0 {
			return b.Delete(key)
		}
		return ds.putSubject(b, s, &w.mem)
	}
	e := subjEntry{tag: w.subs.tag, now: s}
	if k, v := c.Seek(key); bytes.Equal(k, key) && v != nil {
		had, err := ds.parseSubject(key, v)
		if err != nil {
			return err
		}
		e.old = had.at(done)
	} else if s.Msgs == 0 {
		return nil
	}
	return ds.putEntry(b, &e, &w.mem)
}

// writeSubjects updates the subject summaries and the index of each subject's sequences, in the
// checkpoint's last transaction.
func (w *writer) writeSubjects(tx *bbolt.Tx) error {
	u, ds := &w.subs, w.ds
	if u.sliced {
		if u.tag == 0 {
			return nil
		}
		st, err := ds.readStaging(tx)
		if err != nil {
			return err
		}
		st.done = u.tag
		return ds.putStaging(tx, st)
	}
	subj := tx.Bucket(bucketSubj)
	posts := tx.Bucket(bucketPost)
	subj.FillPercent, posts.FillPercent = 0.9, 0.8
	for _, s := range u.order {
		u.pace(tx)
		var err error
		if s.Msgs == 0 {
			err = subj.Delete([]byte(s.Name))
		} else {
			err = ds.putSubject(subj, s.Subject, &w.mem)
		}
		if err != nil {
			return fmt.Errorf("subject %q: %w", s.Name, err)
		}
	}
	if ds.badPosts.Load() {
		return ds.rebuildPosts(tx, w.f.State())
	}
	postsAt := posts.Cursor()
	for _, s := range byID(u.order) {
		u.pace(tx)
		if err := ds.writePosts(postsAt, s.Subject, s.seqs, false, &w.mem, &u.seqs); err != nil {
			return err
		}
	}
	return nil
}

// dropSubjects does one transaction of the cleanup after a checkpoint that wrote its subjects in
// several transactions. It drops the subjects without messages and the index entries of deleted
// messages, and reports whether the cleanup is complete.
func (w *writer) dropSubjects(tx *bbolt.Tx) (done bool, err error) {
	u, ds := &w.subs, w.ds
	subj, posts := tx.Bucket(bucketSubj), tx.Bucket(bucketPost).Cursor()
	n := 0
	for ; len(u.drops) > 0; u.drops = u.drops[1:] {
		if s := u.drops[0]; s.Msgs > 0 && s.ID >= u.firstNew {
			continue // the subject is new in this checkpoint, so it has no obsolete index entries
		}
		n++
		if n > reclaimChunks*4 || u.pace(tx) {
			return false, nil
		}
		if err := ds.writePosts(posts, u.drops[0].Subject, nil, false, &w.mem, &u.seqs); err != nil {
			return false, err
		}
	}
	// Delete the summaries last. After a crash, diskStore.sweep needs them to find the subjects'
	// remaining index entries.
	for ; len(u.empty) > 0; u.empty = u.empty[1:] {
		n++
		if n > reclaimChunks*4 || u.pace(tx) {
			return false, nil
		}
		if err := ds.dropSummary(subj, u.empty[0].Subject); err != nil {
			return false, err
		}
	}
	st, err := ds.readStaging(tx)
	if err != nil {
		return false, err
	}
	st.swept = st.done
	return true, ds.putStaging(tx, st)
}

// dropSummary deletes the summary of a subject without messages, unless a newer subject has its name.
func (ds *diskStore) dropSummary(subj *bbolt.Bucket, s memtable.Subject) error {
	key := []byte(s.Name)
	v := subj.Get(key)
	if v == nil {
		return nil
	}
	e, err := ds.parseSubject(key, v)
	if err != nil || e.now.ID != s.ID || e.now.Msgs > 0 {
		return err
	}
	return subj.Delete(key)
}

// sweep cleans up after a checkpoint that was interrupted while it wrote subjects over several
// transactions, or during the cleanup after that.
func (ds *diskStore) sweep() error {
	var st staging
	var last uint64
	if err := ds.view(func(tx *bbolt.Tx) (err error) {
		if st, err = ds.readStaging(tx); err == nil && st.begun != st.swept {
			_, state, _, _, serr := ds.readState(tx)
			last, err = state.Last, serr
		}
		return err
	}); err != nil || st.begun == st.swept {
		return err
	}
	mem := &arena{}
	slice := func(fn func(tx *bbolt.Tx) error) error {
		err := ds.update(fn)
		mem.reset()
		return err
	}
	for from := []byte{}; from != nil; {
		if err := slice(func(tx *bbolt.Tx) (err error) {
			from, err = ds.sweepSubjects(tx, from, st.done, mem)
			return err
		}); err != nil {
			return err
		}
	}
	for from := []byte{}; from != nil && st.begun > st.done && !ds.badPosts.Load(); {
		if err := slice(func(tx *bbolt.Tx) (err error) {
			from, err = ds.sweepPosts(tx, from, last, mem)
			return err
		}); err != nil && !ds.badPosts.Load() { // ignore damage to the subject index, which is rebuilt anyway
			return err
		}
	}
	st.begun, st.swept = st.done, st.done
	if err := slice(func(tx *bbolt.Tx) error { return ds.putStaging(tx, st) }); err != nil {
		return err
	}
	ds.cut.Store(0)
	return nil
}

// sweepSubjects cleans up one transaction's worth of summaries, starting at the key from. It
// returns the key to continue from, or nil at the end.
func (ds *diskStore) sweepSubjects(tx *bbolt.Tx, from []byte, done uint64, mem *arena) (next []byte, err error) {
	subj, posts := tx.Bucket(bucketSubj), tx.Bucket(bucketPost).Cursor()
	var todo []subjEntry
	n := 0
	c := subj.Cursor()
	k, v := c.Seek(from)
	for ; k != nil && n < 4*ds.slice; k, v = c.Next() {
		n += len(k) + len(v)
		e, err := ds.parseSubject(k, v)
		if err != nil {
			return nil, err
		}
		if e.tag > done || e.now.Msgs == 0 {
			todo = append(todo, e)
		}
	}
	next = bytes.Clone(k)
	var scratch []uint64
	for i := range todo {
		e := &todo[i]
		if s := e.at(done); s.Msgs > 0 {
			err = ds.putSubject(subj, s, mem)
		} else if e.tag > done {
			err = subj.Delete([]byte(s.Name)) // delete a subject that the unfinished checkpoint added; sweepPosts drops its index entries
		} else if err = ds.dropSummary(subj, s); err == nil {
			err = ds.writePosts(posts, s, nil, false, mem, &scratch)
		}
		if err != nil {
			return nil, err
		}
	}
	return next, nil
}

// sweepPosts is like sweepSubjects, but removes the sequences above last from the subject index.
func (ds *diskStore) sweepPosts(tx *bbolt.Tx, from []byte, last uint64, mem *arena) (next []byte, err error) {
	posts := tx.Bucket(bucketPost)
	type cut struct {
		key  []byte
		seqs []uint64
	}
	var todo []cut
	var seqs []uint64
	n := 0
	b := &block{c: posts.Cursor()}
	for b.k, b.v = b.c.Seek(from); b.k != nil && n < 4*ds.slice; b.k, b.v = b.c.Next() {
		n += len(b.k) + len(b.v)
		if len(b.k) != 16 {
			ds.badPosts.Store(true)
			return nil, ds.corruptIndex("index of subjects", errLayout)
		}
		b.id = binary.BigEndian.Uint64(b.k)
		if seqs, err = ds.allPosts(b, seqs[:0]); err != nil {
			return nil, err
		}
		if i, _ := slices.BinarySearch(seqs, last+1); i < len(seqs) {
			todo = append(todo, cut{bytes.Clone(b.k), slices.Clone(seqs[:i])})
		}
	}
	next = bytes.Clone(b.k)
	for _, x := range todo {
		if err = posts.Delete(x.key); err == nil && len(x.seqs) > 0 {
			err = ds.putPosts(posts, binary.BigEndian.Uint64(x.key), binary.BigEndian.Uint64(x.key[8:]), x.seqs, mem)
		}
		if err != nil {
			return nil, err
		}
	}
	return next, nil
}

// writePosts appends seqs to a subject's sequences in the index. Unless keep is set, it drops the
// index entries below the subject's first message.
func (ds *diskStore) writePosts(c *bbolt.Cursor, s memtable.Subject, seqs []uint64, keep bool, mem *arena, scratch *[]uint64) error {
	first := s.First
	switch {
	case keep:
		first = 0
	case s.Msgs == 0:
		first = memtable.End
	}
	b, cur := c.Bucket(), &block{c: c, id: s.ID}
	var drop [][]byte
	known := cur.first()
	for ok := known && !keep; ok; {
		key := cur.k
		if ok = cur.next(); ok && cur.base() <= first || !ok && s.Msgs == 0 {
			drop = append(drop, bytes.Clone(key))
		} else if ok {
			break
		}
	}
	if known && len(seqs) > 0 && cur.at(memtable.End) && cur.base() <= seqs[0] {
		old, err := ds.posts(cur, (*scratch)[:0])
		if err != nil {
			return err
		}
		// Drop the sequences below the subject's first message, so that a subject with few messages
		// keeps a small index entry.
		n, _ := slices.BinarySearch(old, first)
		if kept := old[n:]; len(kept) < blockPosts {
			n := min(len(seqs), blockPosts-len(kept))
			kept = append(kept, seqs[:n]...)
			seqs = seqs[n:]
			if kept[0] != cur.base() {
				drop = append(drop, bytes.Clone(cur.k))
			}
			if err := ds.putPosts(b, s.ID, kept[0], kept, mem); err != nil {
				return err
			}
		}
		*scratch = old
	}
	for len(seqs) > 0 {
		n := min(len(seqs), blockPosts)
		if err := ds.putPosts(b, s.ID, seqs[0], seqs[:n], mem); err != nil {
			return err
		}
		seqs = seqs[n:]
	}
	for _, k := range drop {
		if err := b.Delete(k); err != nil {
			return err
		}
	}
	return nil
}

// Subject implements memtable.DiskStore.
func (ds *diskStore) Subject(name string) (s memtable.Subject, ok bool, err error) {
	err = ds.view(func(tx *bbolt.Tx) (err error) {
		c := tx.Bucket(bucketSubj).Cursor()
		k, v := c.Seek([]byte(name))
		if string(k) == name && k != nil {
			s, ok, err = ds.decodeSubject(tx, k, v)
			return err
		}
		return ds.checkGap(c, k, v, name)
	})
	if err != nil {
		return s, false, fmt.Errorf("read %s: %w", ds.path, err)
	}
	return s, ok, nil
}

// checkGap verifies that the subject name is really absent, after c.Seek(name) found the key k
// instead. Damage to the subject's key, or to a branch page, would show in the entries on either
// side, so it checks those. checkGap moves c.
func (ds *diskStore) checkGap(c *bbolt.Cursor, k, v []byte, name string) error {
	if err := ds.neighbour(k, v, name, 1); err != nil {
		return err
	}
	if k != nil {
		k, v = c.Prev()
	} else {
		k, v = c.Last()
	}
	return ds.neighbour(k, v, name, -1)
}

// neighbour verifies the subject summary k, v that lies next to where name would be stored. order
// is -1 if k must sort before name, and 1 if after. k may be nil.
func (ds *diskStore) neighbour(k, v []byte, name string, order int) error {
	if k == nil {
		return nil
	}
	if strings.Compare(string(k), name) != order {
		return ds.corruptIndex("summaries of the subjects", fmt.Errorf("found %q in the place of %q", k, name))
	}
	_, err := ds.parseSubject(k, v)
	return err
}

// SubjectsAfter implements memtable.DiskStore.
func (ds *diskStore) SubjectsAfter(name string, n int, dst []memtable.Subject) ([]memtable.Subject, error) {
	had := len(dst)
	err := ds.view(func(tx *bbolt.Tx) error {
		dst = dst[:had]
		c := tx.Bucket(bucketSubj).Cursor()
		k, v := c.Seek([]byte(name))
		if k != nil && string(k) == name {
			k, v = c.Next()
		} else if name != "" {
			if err := ds.checkGap(c, k, v, name); err != nil {
				return err
			}
			k, v = c.Seek([]byte(name))
		}
		for ; k != nil && len(dst)-had < n; k, v = c.Next() {
			s, ok, err := ds.decodeSubject(tx, k, v)
			if err != nil {
				return err
			}
			if ok {
				dst = append(dst, s)
			}
		}
		return nil
	})
	if err != nil {
		return dst[:had], fmt.Errorf("read %s: %w", ds.path, err)
	}
	return dst, nil
}

// audit verifies the subject summaries in the file, for a store that has not loaded them into
// memory. Otherwise a missing summary would go unnoticed.
func (s *Store) audit() {
	err := s.disk.view(func(tx *bbolt.Tx) error {
		return s.disk.addUp(tx, func() bool { return !s.auditing.Load() })
	})
	if errors.Is(err, storage.ErrCorrupt) {
		s.log.Error("The summaries of a message store's subjects are damaged.", "error", err)
		memtable.Break(s.Table, err)
	}
}

// addUp adds up the counters of all subject summaries, and compares the sums with the store's
// counters. It gives up once stop returns true.
func (ds *diskStore) addUp(tx *bbolt.Tx, stop func() bool) error {
	_, st, _, _, err := ds.readState(tx)
	if err != nil {
		return err
	}
	var subjects int
	var msgs, totalBytes uint64
	c := tx.Bucket(bucketSubj).Cursor()
	for k, v := c.First(); k != nil; k, v = c.Next() {
		if stop() {
			return nil
		}
		sub, ok, err := ds.decodeSubject(tx, k, v)
		if err != nil {
			return err
		}
		if ok {
			subjects++
			msgs += sub.Msgs
			totalBytes += sub.Bytes
		}
	}
	if subjects != st.Subjects || msgs != st.Msgs || totalBytes != st.Bytes {
		return ds.corruptIndex("summaries of the subjects", fmt.Errorf("%w: they do not add up", errDamagedIndex))
	}
	return nil
}
