package msgstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/bbolt"

	"petiole/storage/internal/boltfile"
	"petiole/storage/internal/memtable"
)

// Checksums only verify the values that are found. A flipped bit in a page's count or in a page
// number can hide values or expose old ones. The summary reveals that for messages, subjects and
// deletions. Every store checks the counts in the pages of its keyed state. A strict store also
// checks that its keyed state and its postings are complete.

// eagerPosts is the number of messages up to which Open waits for the check of the postings.
const eagerPosts = 1 << 16

// share returns a keyed value's contribution to the total: a count of one in the low half, and its
// checksum in the high half.
func share(v []byte) uint64 {
	if len(v) < overhead {
		return 0
	}
	return 1 + uint64(binary.LittleEndian.Uint32(v[1:]))<<32
}

// readTotal returns the recorded total of the keyed state, if the file has one.
func (ds *diskStore) readTotal(tx *bbolt.Tx) (total uint64, ok bool, err error) {
	v := tx.Bucket(bucketStore).Get(keyTotal)
	if v == nil {
		return 0, false, nil
	}
	c, err := ds.store.open(keyTotal, v)
	if err == nil {
		_, err = decodeNumbers(c, &total)
	}
	if err != nil {
		return 0, false, ds.corruptIndex("total of the keyed state", err)
	}
	return total, true, nil
}

// addKeys verifies the keyed values and returns their total.
func (ds *diskStore) addKeys(tx *bbolt.Tx) (total uint64, err error) {
	err = tx.Bucket(bucketKV).ForEach(func(k, v []byte) error {
		if _, err := ds.kv.open(k, v); err != nil {
			return ds.corruptIndex(fmt.Sprintf("state under key %q", k), err)
		}
		total += share(v)
		return nil
	})
	return total, err
}

// updateTotal adds the transaction's change to the recorded total. A store that is not strict
// deletes the total.
func (ds *diskStore) updateTotal(tx *bbolt.Tx, change uint64) error {
	b := tx.Bucket(bucketStore)
	if ds.strict == nil {
		return b.Delete(keyTotal)
	}
	total, ok, err := ds.readTotal(tx)
	if total += change; !ok && err == nil {
		total, err = ds.addKeys(tx)
	}
	if err != nil {
		return err
	}
	return b.Put(keyTotal, ds.store.finish(keyTotal, appendNumbers(make([]byte, overhead), total)))
}

// copyTotal passes the recorded total, if any, to put, for a file that receives the keyed state.
func (ds *diskStore) copyTotal(put func(v []byte) error) error {
	var v []byte
	if err := ds.view(func(tx *bbolt.Tx) error {
		v = bytes.Clone(tx.Bucket(bucketStore).Get(keyTotal))
		return nil
	}); err != nil || v == nil {
		return err
	}
	return put(v)
}

// checkKeys compares the keyed state with its recorded total.
func (ds *diskStore) checkKeys(tx *bbolt.Tx) error {
	want, ok, err := ds.readTotal(tx)
	if !ok {
		return err
	}
	got, err := ds.addKeys(tx)
	if err == nil && got != want {
		return ds.corruptIndex("keyed state", errors.New("values are missing or outdated"))
	}
	return err
}

// checkPosts verifies that every message has a posting. It gives up once stop is true.
func (ds *diskStore) checkPosts(tx *bbolt.Tx, stop func() bool) error {
	_, st, _, spans, err := ds.readState(tx)
	if err != nil {
		return err
	}
	pages, _ := ds.readPages(tx, nil) // Open has verified them
	gone := memtable.NewGapSet(pages, spans)
	var seqs []uint64
	var found uint64
	b := &block{c: tx.Bucket(bucketPost).Cursor()}
	for b.k, b.v = b.c.First(); b.k != nil; b.next() {
		if seqs, err = ds.allPosts(b, seqs[:0]); err != nil || stop() {
			return err
		}
		for _, seq := range seqs {
			if seq >= st.First && seq <= st.Last && !gone.Contains(seq) {
				found++
			}
		}
	}
	if found < st.Msgs {
		return ds.corruptIndex("index of subjects", fmt.Errorf("it has %d of %d messages", found, st.Msgs))
	}
	return nil
}

// checkComplete checks for hidden values when a process first opens the store.
func (s *Store) checkComplete(strict bool) error {
	ds, eager := s.disk, s.State().Msgs <= eagerPosts
	return ds.view(func(tx *bbolt.Tx) error {
		if err := boltfile.CheckBucket(tx, bucketKV); err != nil || !strict {
			return err
		}
		if err := ds.checkKeys(tx); err != nil || !eager {
			return err
		}
		return ds.checkPosts(tx, func() bool { return false })
	})
}

// auditPosts checks the postings of a large store in the background.
func (s *Store) auditPosts() {
	_ = s.disk.view(func(tx *bbolt.Tx) error { // reports damage itself
		return s.disk.checkPosts(tx, func() bool { return !s.auditing.Load() })
	})
}
