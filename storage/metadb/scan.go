package metadb

import (
	"cmp"
	"errors"
	"fmt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
)

// structure records the damage found in a file's pages when it was opened. bbolt trusts its pages:
// it follows a cycle until memory runs out, and overwrites any page in the free list. So bbolt may
// read only intact trees, and write only to an intact file.
type structure struct {
	first error
	trees map[string]error // damage by bucket name; "" stands for the top-level tree, which lists the buckets
}

func (s *structure) readable(bucket string) error { return cmp.Or(s.trees[""], s.trees[bucket]) }

// scan reads the file without bbolt. It passes intact entries to entry, and reports the others to
// bad.
func (d *DB) scan(entry func(bucket string, kv KV), bad func(error)) (structure, error) {
	s := structure{trees: map[string]error{}}
	err := boltfile.Scan(d.path, boltfile.Visitor{
		Entry: func(bucket, key string, value []byte) {
			if content, err := d.open(bucket, key, value); err != nil {
				bad(err)
			} else {
				entry(bucket, KV{Key: key, Value: content, Version: value[0]})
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

// checked scans a newly opened database for damage, and records the result in d. If the database
// has a value of an unknown version, checked closes it and returns storage.ErrFormat.
func checked(d *DB) (*DB, error) {
	var newer, err error
	d.damage, err = d.scan(func(string, KV) {}, func(err error) {
		if errors.Is(err, storage.ErrFormat) {
			newer = cmp.Or(newer, err)
		}
	})
	if err = cmp.Or(newer, err); err != nil {
		_ = d.Close() // nothing has been written, so an error of Close does not matter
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
