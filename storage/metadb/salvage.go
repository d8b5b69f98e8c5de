package metadb

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
	"petiole/storage/vfs"
)

// ForEachIntact is like ForEach, but skips damaged values and reports them to bad. It fails with
// storage.ErrCorrupt if the bucket's pages are damaged.
func (d *DB) ForEachIntact(bucket, prefix string, fn func(key string, value []byte) error, bad func(key string, err error)) error {
	type entry struct {
		KV
		err error
	}
	var list []entry
	err := d.view(bucket, func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte(bucket))
		if b == nil {
			return nil
		}
		c := b.Cursor()
		for k, v := c.Seek([]byte(prefix)); k != nil && bytes.HasPrefix(k, []byte(prefix)); k, v = c.Next() {
			content, err := d.open(bucket, string(k), v)
			list = append(list, entry{KV{Key: string(k), Value: bytes.Clone(content)}, err})
		}
		return nil
	})
	for _, e := range list {
		if e.err != nil {
			bad(e.Key, e.err)
		} else if ferr := fn(e.Key, e.Value); ferr != nil {
			return ferr
		}
	}
	if err != nil {
		return d.wrap("read", bucket, prefix, err)
	}
	return nil
}

// Walk fails with storage.ErrCorrupt if the file's structure is damaged, even where only a write
// would notice. It ignores damaged values.
func (d *DB) Walk() error {
	if d.damage.first != nil {
		return d.damage.first
	}
	err := d.view("", func(tx *bbolt.Tx) error {
		fi, err := os.Stat(d.path)
		if err != nil {
			return err
		}
		if fi.Size() < tx.Size() { // a truncated file is damaged even if it lacks only free pages, because the next write would use them
			return &storage.CorruptError{File: d.path, Reason: fmt.Sprintf("the file is truncated to %d of %d bytes", fi.Size(), tx.Size())}
		}
		return boltfile.CheckLengths(tx)
	})
	if err != nil {
		return fmt.Errorf("read %s: %w", d.path, err)
	}
	return nil
}

// SalvageReport describes the result of Salvage.
type SalvageReport struct {
	Quarantined string // new path of the damaged file
	Kept        int    // entries in the new file
	Damage      []string
}

// Salvage copies the intact entries of the file at path into a new file with the same name. The
// file must not be open. The damaged file is kept in the same directory under another name. Entries
// below a damaged page are lost, and all entries are lost if the meta pages are damaged.
func Salvage(path string) (r SalvageReport, err error) {
	tmp := path + ".salvaged"
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r, fmt.Errorf("salvage %s: %w", path, err)
	}
	fresh, err := Open(tmp)
	if err != nil {
		return r, err
	}
	if err := r.copy(path, fresh); err != nil {
		_ = fresh.Close() // ignore the error of Close: the earlier error is the one to return
		return r, err
	}
	if err := fresh.Close(); err != nil {
		return r, err
	}
	if r.Quarantined, err = vfs.FreeName(vfs.OS, path+".damaged-"); err != nil {
		return r, fmt.Errorf("salvage: %w", err)
	}
	// Try to give the damaged file its new name with a hard link, not a rename, so that a file
	// exists at path at every moment.
	if err := os.Link(path, r.Quarantined); err != nil {
		if _, err := os.Stat(path); err == nil {
			if err := os.Rename(path, r.Quarantined); err != nil {
				return r, fmt.Errorf("salvage: %w", err)
			}
		}
	}
	if err := os.Rename(tmp, path); err != nil {
		return r, fmt.Errorf("salvage: %w", err)
	}
	return r, boltfile.SyncDir(filepath.Dir(path))
}

// copy copies the intact entries of the file at path into fresh. It fails on a value written by a
// newer program version, which is not damage and must not be dropped.
func (r *SalvageReport) copy(path string, fresh *DB) error {
	var newer error
	buckets := map[string][]KV{}
	old := &DB{path: path}
	s, err := old.scan(func(bucket string, kv KV) { buckets[bucket] = append(buckets[bucket], kv) }, func(err error) {
		if errors.Is(err, storage.ErrFormat) {
			newer = err
		}
		r.Damage = append(r.Damage, err.Error())
	})
	if newer != nil {
		return newer
	}
	if err = cmp.Or(err, s.first); err != nil {
		r.Damage = append(r.Damage, err.Error())
	}
	for _, bucket := range slices.Sorted(maps.Keys(buckets)) {
		if err := fresh.Put(bucket, buckets[bucket]...); err != nil {
			return err
		}
		r.Kept += len(buckets[bucket])
	}
	return nil
}
