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

// Checksums can only verify values that are found. A flipped bit in a page's entry count or in a
// page number can hide values or expose old ones. Missing messages, subjects and deletions show up
// as a mismatch with the store's counters. The state machine's key-value entries have no such
// counter, so every store checks the entry counts of their pages. A store with Options.Strict also
// checks that no key-value entry is missing, and that the subject index lists every message.

// eagerPosts is the number of messages up to which Open itself checks that the subject index lists
// every message. Larger stores are checked in the background.
const eagerPosts = 1 << 16

// share returns what one key-value entry contributes to a total over all such entries. The file
// stores that total, so that a missing or outdated entry can be detected. The low 32 bits of the
// result are 1, which counts the entry, and the high 32 bits are the entry's checksum.
func share(v []byte) uint64 {
	if len(v) < overhead {
		return 0
	}
	return 1 + uint64(binary.LittleEndian.Uint32(v[1:]))<<32
}

// readTotal returns the recorded sum of share over all key-value entries, if the file has one.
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

// addKeys verifies the state machine's key-value entries, and returns the sum of share over them.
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

// updateTotal adds change to the recorded total of the key-value entries (see share). A store
// without Options.Strict does not maintain the total, and deletes it.
func (ds *diskStore) updateTotal(tx *bbolt.Tx, change uint64) error {
	b := tx.Bucket(bucketStore)
	if ds.strict == nil {
		return b.Delete(keyTotal)
	}
	total, ok, err := ds.readTotal(tx)
	total += change
	if !ok && err == nil {
		total, err = ds.addKeys(tx)
	}
	if err != nil {
		return err
	}
	return b.Put(keyTotal, ds.store.finish(keyTotal, appendNumbers(make([]byte, overhead), total)))
}

// copyTotal passes the recorded total of the key-value entries (see share), if any, to put. It is
// used when those entries are copied to a new file.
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

// checkKeys detects missing or outdated key-value entries, by comparing their total (see share)
// with the recorded one.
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

// checkPosts verifies that the subject index lists every message. It gives up once stop returns
// true.
func (ds *diskStore) checkPosts(tx *bbolt.Tx, stop func() bool) error {
	_, st, _, spans, err := ds.readState(tx)
	if err != nil {
		return err
	}
	pages, _ := ds.readPages(tx, nil) // ignore the count of damaged bitmaps: Open has verified them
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

// checkComplete checks that damage to bbolt's pages has not hidden any values. It runs when a
// process first opens the store.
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

// auditPosts checks in the background that the subject index of a large store lists every message.
func (s *Store) auditPosts() {
	_ = s.disk.view(func(tx *bbolt.Tx) error { // view reports any damage, so the error is not needed
		return s.disk.checkPosts(tx, func() bool { return !s.auditing.Load() })
	})
}
