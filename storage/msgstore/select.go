package msgstore

import (
	"bytes"
	"fmt"
	"unsafe"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/memtable"
)

// seekSteps is the number of cursor steps that cost about as much as one call of seekSubject, which
// seeks and checks for damage.
const seekSteps = 12

// Select implements memtable.DiskStore.
func (ds *diskStore) Select(pattern, from string, n int, dst []memtable.Subject) (subs []memtable.Subject, next string, err error) {
	err = ds.view(func(tx *bbolt.Tx) (err error) {
		subs, next, err = ds.selectIn(tx, pattern, max(from, memtable.Prefix(pattern)), n, dst)
		return err
	})
	if err != nil {
		return dst, "", fmt.Errorf("read %s: %w", ds.path, err)
	}
	return subs, next, nil
}

func (ds *diskStore) selectIn(tx *bbolt.Tx, pattern, from string, n int, dst []memtable.Subject) (_ []memtable.Subject, next string, _ error) {
	staged, err := ds.readStaging(tx)
	if err != nil {
		return nil, "", err
	}
	c := tx.Bucket(bucketSubj).Cursor()
	k, v, err := ds.seekSubject(c, []byte(from))
	var bound []byte // lower bound of the remaining matching names
	for skipped := 0; k != nil && err == nil; n-- {
		name := unsafe.String(unsafe.SliceData(k), len(k)) // name aliases the memory map, so it is valid only within the transaction
		if n <= 0 {
			if name <= from {
				return nil, "", ds.corruptIndex("summaries of the subjects", fmt.Errorf("%q follows %q", k, from))
			}
			return dst, string(k), nil
		}
		below := bytes.Compare(k, bound) < 0
		if !below && storage.MatchSubject(pattern, name) {
			e, err := ds.parseSubject(k, v)
			if err != nil {
				return nil, "", err
			}
			if s := e.at(staged.done); s.Msgs > 0 {
				dst = append(dst, s)
			}
			k, v = c.Next()
			continue
		}
		if _, err := ds.subj.open(k, v); err != nil { // verify the entry even though its name does not match: the name itself may be damaged
			return nil, "", ds.damagedSummary(k, err)
		}
		if !below {
			var more bool
			bound, more = memtable.NextCandidate(bound[:0], pattern, name)
			if !more {
				break
			}
			skipped = 0
		}
		skipped++
		if skipped <= seekSteps {
			k, v = c.Next()
		} else {
			k, v, err = ds.seekSubject(c, bound)
		}
	}
	return dst, "", err
}

// seekSubject moves c to the first summary at or after name, and checks that damage has not misled
// the search.
func (ds *diskStore) seekSubject(c *bbolt.Cursor, name []byte) (k, v []byte, err error) {
	k, v = c.Seek(name)
	if len(name) == 0 || bytes.Equal(k, name) {
		return k, v, nil
	}
	if err := ds.checkGap(c, k, v, string(name)); err != nil {
		return nil, nil, err
	}
	k, v = c.Seek(name)
	return k, v, nil
}
