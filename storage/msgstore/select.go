package msgstore

import (
	"bytes"
	"fmt"
	"unsafe"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/table"
)

// seekSteps is how many steps of a cursor cost about as much as a checked seek.
const seekSteps = 12

// Select implements table.Image.
func (im *image) Select(pattern, from string, n int, dst []table.Subject) (subs []table.Subject, next string, err error) {
	err = im.view(func(tx *bbolt.Tx) (err error) {
		subs, next, err = im.selectIn(tx, pattern, max(from, table.Prefix(pattern)), n, dst)
		return err
	})
	if err != nil {
		return dst, "", fmt.Errorf("read %s: %w", im.path, err)
	}
	return subs, next, nil
}

func (im *image) selectIn(tx *bbolt.Tx, pattern, from string, n int, dst []table.Subject) (_ []table.Subject, next string, _ error) {
	staged, err := im.readStaging(tx)
	if err != nil {
		return nil, "", err
	}
	c := tx.Bucket(bucketSubj).Cursor()
	k, v, err := im.seekSubject(c, []byte(from))
	var bound []byte // lower bound of the remaining matching names
	for skipped := 0; k != nil && err == nil; n-- {
		name := unsafe.String(unsafe.SliceData(k), len(k)) // valid within the transaction
		if n <= 0 {
			if name <= from {
				return nil, "", im.corruptIndex("summaries of the subjects", fmt.Errorf("%q follows %q", k, from))
			}
			return dst, string(k), nil
		}
		below := bytes.Compare(k, bound) < 0
		if !below && storage.MatchSubject(pattern, name) {
			e, err := im.parseSubject(k, v)
			if err != nil {
				return nil, "", err
			}
			if s := e.at(staged.done); s.Msgs > 0 {
				dst = append(dst, s)
			}
			k, v = c.Next()
			continue
		}
		if _, err := im.subj.open(k, v); err != nil { // the damage may be in the name
			return nil, "", im.damagedSummary(k, err)
		}
		if !below {
			var more bool
			if bound, more = table.NextCandidate(bound[:0], pattern, name); !more {
				break
			}
			skipped = 0
		}
		if skipped++; skipped <= seekSteps {
			k, v = c.Next()
		} else {
			k, v, err = im.seekSubject(c, bound)
		}
	}
	return dst, "", err
}

// seekSubject moves c to the first summary at or after name, and checks that damage has not misled
// the search.
func (im *image) seekSubject(c *bbolt.Cursor, name []byte) (k, v []byte, err error) {
	if k, v = c.Seek(name); len(name) == 0 || bytes.Equal(k, name) {
		return k, v, nil
	}
	if err := im.checkGap(c, k, v, string(name)); err != nil {
		return nil, nil, err
	}
	k, v = c.Seek(name)
	return k, v, nil
}
