package msgstore

import (
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"sync"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
	"petiole/storage/internal/boltpages"
	"petiole/storage/vfs"
)

// Erasing a deleted message removes its contents from the file in three steps:
//
//	1  its chunk is rewritten without it, in a transaction
//	2  one more transaction ensures that no meta page leads to the old chunk
//	3  free pages are overwritten: those of the old chunk, and any copies
//	   that earlier checkpoints left
//
// It is unknown which free pages held the message, so all are read, and those that are not zero are
// overwritten. A running compaction may have copied the message, so it does the same in its new
// file.

// eraseStep is how many bytes of free pages Erase reads in one step. Checkpoints are blocked during
// each step.
const eraseStep = 4 << 20

// Erase overwrites all remains of the deleted messages with the sequences seqs, which must be in
// ascending order. Their deletion must have been checkpointed: a message that still exists
// according to the file is skipped. Erase blocks checkpoints for one step at a time. Between steps
// it calls pace with the bytes read in the last step, and stops if pace returns an error. After any
// error, Erase must be repeated. The list may include [AllRemoved].
func (s *Store) Erase(seqs []uint64, pace func(nbytes int) error) error {
	fail := func(err error) error { return fmt.Errorf("erase messages in %s: %w", s.disk.path, err) }
	if err := s.Install(); err != nil {
		return fail(err)
	}
	if err := s.drop(seqs, pace); err != nil {
		return fail(err)
	}
	for from := uint64(0); ; {
		n, next, err := s.clearStep(from, overwrite)
		if err == nil && next != 0 {
			err = pace(n)
		}
		if err != nil {
			return fail(err)
		}
		if next == 0 {
			return nil
		}
		from = next
	}
}

// drop is dropRecords for a list that may begin with AllRemoved.
func (s *Store) drop(seqs []uint64, pace func(nbytes int) error) error {
	if !slices.Contains(seqs, AllRemoved) {
		return s.dropRecords(seqs)
	}
	if err := s.Reclaim(math.MaxInt64); err != nil { // this frees whole chunks with less work
		return err
	}
	if err := s.dropRecords(seqs); err != nil { // this tells a compaction, which could otherwise swap the file after the search
		return err
	}
	return s.dropRemoved(pace)
}

// dropRecords removes the deleted messages seqs from the chunks that still contain them.
func (s *Store) dropRecords(seqs []uint64) error {
	ds := s.disk
	s.checkpoint.Lock()
	defer s.checkpoint.Unlock()
	if err := s.writable(); err != nil {
		return err
	}
	for left := seqs; len(left) > 0; {
		if err := ds.update(func(tx *bbolt.Tx) error {
			live, err := ds.liveness(tx)
			if err != nil {
				return err
			}
			left, err = ds.dropSome(tx.Bucket(bucketMsgs), left, live.exists)
			return err
		}); err != nil {
			return s.checkWrite(err)
		}
	}
	s.erased.add(seqs)
	err := ds.update(func(*bbolt.Tx) error { return nil })
	if err == nil {
		err = s.writeHighWater()
	}
	return s.checkWrite(err)
}

// erasures reports erased messages to running compactions and snapshot transfers, which may have
// copied them.
type erasures struct {
	mu    sync.Mutex // also guards the contents of the lists passed to watch
	lists []*[]uint64
}

// watch appends the sequence of every erased message to list, until stop is called.
func (e *erasures) watch(list *[]uint64) (stop func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lists = append(e.lists, list)
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.lists = slices.DeleteFunc(e.lists, func(l *[]uint64) bool { return l == list })
	}
}

func (e *erasures) add(seqs []uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, list := range e.lists {
		*list = append(*list, seqs...)
	}
}

// take empties a list that was passed to watch, and returns its sequences in ascending order.
func (e *erasures) take(list *[]uint64) []uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	seqs := *list
	*list = nil
	slices.Sort(seqs)
	return slices.Compact(seqs)
}

// erase removes from the new file the messages that were erased during the compaction.
func (c *compaction) erase() error {
	seqs := c.s.erased.take(&c.erased)
	if len(seqs) == 0 {
		return nil
	}
	if err := c.w.chunks.flush(); err != nil {
		return err
	}
	if seqs[0] == AllRemoved {
		var err error
		if seqs, err = c.withRemoved(seqs); err != nil {
			return err
		}
	}
	for again := true; again; { // commit once more at the end, so that neither meta page leads to the erased data
		again = len(seqs) > 0
		b, err := c.w.bucket(bucketMsgs)
		if err == nil {
			seqs, err = c.w.ds.dropSome(b, seqs, func(uint64) (bool, error) { return false, nil })
		}
		if err == nil {
			err = c.w.commit()
		}
		if err != nil {
			return err
		}
	}
	for from := uint64(0); ; {
		n, next, err := clearFree(c.w.ds.path, from, eraseStep, overwrite)
		if err != nil {
			return asFailed(err)
		}
		if next == 0 {
			return nil
		}
		if err := c.wait(n); err != nil {
			return err
		}
		from = next
	}
}

// writable returns an error if the store cannot be written. The result stays valid while
// s.checkpoint is held.
func (s *Store) writable() error {
	switch {
	case s.Closed():
		return storage.ErrClosed
	case s.disk.failed.Load():
		return storage.ErrFailed
	}
	return nil
}

// checkWrite classifies the error of a write to the store's file, and marks the store as failed if
// the error is storage.ErrFailed.
func (s *Store) checkWrite(err error) error {
	if err == nil {
		return nil
	}
	if err = asFailed(err); errors.Is(err, storage.ErrFailed) {
		s.disk.failed.Store(true)
	}
	return err
}

// dropSome removes some of the messages seqs from their chunks in the bbolt bucket b, and returns
// the sequences that are left for the next call. It does not remove messages that still exist.
func (ds *diskStore) dropSome(b *bbolt.Bucket, seqs []uint64, exists func(seq uint64) (bool, error)) (left []uint64, err error) {
	type change struct{ key, value []byte }
	var changes []change
	c := b.Cursor()
	written := 0
	for left = seqs; len(left) > 0 && len(changes) < reclaimChunks && written < reclaimBytes; {
		k, v := seekChunk(c, left[0])
		if k == nil {
			left = nil
			break
		}
		if _, err := ds.chunkKey(k); err != nil {
			return nil, err
		}
		ck, err := ds.openChunk(k, v)
		if err != nil { // the chunk is damaged: fail, and let a repair drop the deleted messages
			return nil, ds.corruptIndex(fmt.Sprintf("messages around %d", left[0]), err)
		}
		var kept []rawRecord
		for i := range ck.n {
			if _, drop := slices.BinarySearch(left, ck.seq(i)); drop {
				lives, err := exists(ck.seq(i))
				if err != nil {
					return nil, err
				}
				if !lives {
					continue
				}
			}
			kept = append(kept, ck.raw(i))
		}
		n, found := slices.BinarySearch(left, ck.last())
		if found {
			n++
		}
		left = left[max(n, 1):]
		switch key := slices.Clone(k); {
		case len(kept) == ck.n:
		case len(kept) == 0:
			changes = append(changes, change{key: key})
		default:
			changes = append(changes, change{key, ds.shortened(&ck, kept)})
			written += ck.size()
		}
	}
	for _, e := range changes {
		if e.value == nil {
			err = b.Delete(e.key)
		} else {
			err = b.Put(e.key, e.value)
		}
		if err != nil {
			return nil, err
		}
	}
	return left, nil
}

// zeroer makes a range of a file read as zeros, and reports whether it has changed the file.
type zeroer func(f *os.File, from, to int64) (bool, error)

func overwrite(f *os.File, from, to int64) (bool, error) { return vfs.Clear(f, from, to) }

// clearStep zeroes free pages, starting at page from. It returns the number of bytes read, and
// the page to continue from, or 0 at the end.
func (s *Store) clearStep(from uint64, zero zeroer) (nbytes int, next uint64, err error) {
	s.checkpoint.Lock()
	defer s.checkpoint.Unlock()
	if err := s.writable(); err != nil {
		return 0, 0, err
	}
	ds := s.disk
	ds.awaitReaders()
	vfs.BeginChange(vfs.Commit, ds.path)
	nbytes, next, err = clearFree(ds.path, from, eraseStep, zero)
	vfs.EndChange(ds.path)
	return nbytes, next, s.checkWrite(err)
}

// awaitReaders waits for the running read transactions, which may see an older state of the file.
func (ds *diskStore) awaitReaders() {
	ds.mu.Lock()
	defer ds.mu.Unlock()
}

// clearFree overwrites free pages in the file at path, starting at the page number from. The
// parameter most limits the bytes handled in one call. After the last free page it also overwrites
// the space at the end of the file. The file must not be written meanwhile. A page counts as free
// only if both meta pages agree, because a restart may use either.
func clearFree(path string, from uint64, most int, zero zeroer) (nbytes int, next uint64, err error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	fi, err := f.Stat()
	if err != nil {
		return 0, 0, err
	}
	p := boltpages.Open(f, fi.Size())
	metas := p.Metas()
	if len(metas) < 2 {
		return 0, 0, &storage.CorruptError{File: path, Reason: "a meta page is damaged"}
	}
	var free [2][]uint64
	for i := range free {
		if free[i], err = p.Freelist(metas[i]); err != nil {
			return 0, 0, &storage.CorruptError{File: path, Reason: err.Error()}
		}
	}
	written := false
	size := int64(p.PageSize())
	clearPages := func(first, end uint64) error {
		did, err := zero(f, int64(first)*size, int64(end)*size)
		written = written || did
		nbytes += int(int64(end-first) * size)
		return err
	}
	ids, older := free[0], free[1]
	i, _ := slices.BinarySearch(ids, from)
	for i < len(ids) && nbytes < most {
		first, end := ids[i], ids[i]
		for ; i < len(ids) && ids[i] == end && nbytes+int(int64(end-first)*size) < most; i++ {
			j, both := slices.BinarySearch(older, end)
			older = older[j:]
			if !both {
				i++
				break
			}
			end++
		}
		if err := clearPages(first, end); err != nil {
			return nbytes, 0, err
		}
	}
	if i < len(ids) {
		next = ids[i]
	} else if end := max(metas[0].HighWater, metas[1].HighWater); end < p.Pages() {
		if err := clearPages(end, p.Pages()); err != nil {
			return nbytes, 0, err
		}
	}
	if written {
		err = boltfile.SyncFailed(path, boltfile.Sync(f))
	}
	return nbytes, next, err
}
