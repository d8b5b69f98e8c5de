package msgstore

import (
	"go.etcd.io/bbolt"

	"petiole/storage"
)

// Displaced returns how many bytes of the oldest messages must go, so that the file can take incoming
// bytes of new ones. free is the room that the file has already. New messages are assumed to compress
// like the latest. The two ends of a file may differ widely in that, so Displaced measures both.
func (s *Store) Displaced(incoming, free int64) (int64, error) {
	if s.Closed() {
		return 0, storage.ErrClosed
	}
	ds, displaced := s.disk, max(incoming-free, 0)
	err := ds.view(func(tx *bbolt.Tx) error {
		if displaced == 0 || formsOf(tx) == 0 {
			return nil
		}
		var newest, oldest footprint
		c := tx.Bucket(bucketMsgs).Cursor()
		for k, v := c.Last(); k != nil && newest.plain < incoming; k, v = c.Prev() {
			newest.add(ds.msgs, k, v)
		}
		if newest.plain == 0 {
			return nil
		}
		lacking := incoming*newest.stored/newest.plain - free
		for k, v := c.First(); k != nil && oldest.stored < lacking; k, v = c.Next() {
			oldest.add(ds.msgs, k, v)
		}
		displaced = oldest.plain
		return nil
	})
	return displaced, err
}

// footprint is the size of some chunks, in the file and without short forms.
type footprint struct{ stored, plain int64 }

// add counts a chunk without unpacking it. A damaged one counts as plain.
func (f *footprint) add(s sealer, key, v []byte) {
	size := len(v)
	if c, err := parseChunk(s, key, v); err == nil {
		size = c.textSize()
	}
	f.stored += int64(len(v))
	f.plain += int64(size)
}
