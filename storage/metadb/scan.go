package metadb

import (
	"cmp"
	"errors"
	"fmt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
)

// structure is the damage that a file's pages had when it was opened. bbolt trusts its pages: it
// follows a cycle until memory runs out, and overwrites whatever a free list names. So it gets to
// read only sound trees, and to write only a sound file.
type structure struct {
	first error
	trees map[string]error // by bucket; "" is the tree of buckets
}

func (s *structure) readable(bucket string) error { return cmp.Or(s.trees[""], s.trees[bucket]) }

// scan reads the file without bbolt. It passes intact entries to entry, and tells bad of the others.
func (d *DB) scan(entry func(bucket string, kv KV), bad func(error)) (structure, error) {
	s := structure{trees: map[string]error{}}
	err := boltfile.Scan(d.path, boltfile.Visitor{
		Entry: func(bucket, key string, value []byte) {
			if content, err := d.open(bucket, key, value); err != nil {
				bad(err)
			} else {
				entry(bucket, KV{Key: key, Value: content, Newer: value[0] == newest})
			}
		},
		Tree: func(bucket string, err error) {
			s.first, s.trees[bucket] = cmp.Or(s.first, err), cmp.Or(s.trees[bucket], err)
		},
		Freelist: func(err error) { s.first = cmp.Or(s.first, err) },
	})
	if err != nil {
		return s, fmt.Errorf("read %s: %w", d.path, err)
	}
	return s, nil
}

// checked notes the damage of a database that has just been opened. It closes one that has a value
// of another version, with storage.ErrFormat.
func checked(d *DB) (*DB, error) {
	var newer, err error
	d.damage, err = d.scan(func(string, KV) {}, func(err error) {
		if errors.Is(err, storage.ErrFormat) {
			newer = cmp.Or(newer, err)
		}
	})
	if err = cmp.Or(newer, err); err != nil {
		_ = d.Close() // nothing has been written
		return nil, err
	}
	return d, nil
}

// Verify reads everything in a database opened by OpenReadOnly and calls found
// for each damage. It returns the number of intact entries.
func (d *DB) Verify(found func(error)) int {
	n := 0
	if _, err := d.scan(func(string, KV) { n++ }, found); err != nil {
		found(err)
	}
	boltfile.Check(d.db, found)
	return n
}
