package msgstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
	"petiole/storage/internal/memtable"
	"petiole/storage/vfs"
)

// freshBytes is the file size from which a checkpoint that deletes all messages writes a new file,
// instead of emptying the old one.
const freshBytes = 8 << 20

// freeTime bounds how long a checkpoint spends freeing a replaced file's blocks gradually (see
// vfs.Pin). The rest is then freed at once.
const freeTime = 2 * time.Second

// minSubject is a rough lower bound of the bytes that a checkpoint writes for each changed subject.
const minSubject = 64

func (ds *diskStore) freshPath() string { return ds.path + ".fresh" }

// shouldReplace reports whether the changes in f delete every message in the file, so that writing
// a new file is faster and frees the space.
func (s *Store) shouldReplace(f memtable.Frozen) (ok bool, err error) {
	ds := s.disk
	err = ds.view(func(tx *bbolt.Tx) error {
		if ok = f.Purged() && (tx.Size() >= ds.fresh || f.Dirty()*minSubject > ds.slice); ok {
			return nil // use a new file: after a purge, the old file would need all subjects written in a single transaction
		}
		if tx.Size() < ds.fresh {
			return nil
		}
		k, v := lastChunk(tx.Bucket(bucketMsgs).Cursor())
		if k == nil {
			ok = true
			return nil
		}
		ck, err := parseChunk(ds.msgs, k, v)
		ok = err == nil && ck.last() < f.State().First
		return nil
	})
	return ok, err
}

// writeFresh writes the changes in f and the state machine's key-value entries to a new file, which
// replaces the store's file. If there is no space for that, it writes f to the old file.
func (s *Store) writeFresh(f memtable.Frozen) error {
	ds := s.disk
	path := ds.freshPath()
	err := s.makeFresh(path, f)
	if err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), freeTime)
		defer cancel()
		if err = vfs.Pin(ctx, ds.path, func() error { return s.swapFile(path, "") }); err == nil {
			ds.badPosts.Store(false)
			ds.cut.Store(0)
			return nil
		}
	}
	removeErr := boltfile.Remove(path)
	if errors.Is(removeErr, fs.ErrNotExist) {
		removeErr = nil
	}
	if isNoSpace(err) && removeErr == nil {
		return s.writeInto(f)
	}
	return errors.Join(err, removeErr)
}

func (s *Store) makeFresh(path string, f memtable.Frozen) (err error) {
	if err := boltfile.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	db, err := openFile(path, s.noSync, s.disk.mapping.atLeast(2*s.TableBytes()), layout(s.disk.uid))
	if err != nil {
		return err
	}
	ds := newDiskStore(path, db)
	ds.slice, ds.wrote, ds.strict = s.disk.slice, s.disk.wrote, s.disk.strict
	ds.seals(s.disk.uid)
	defer func() { err = errors.Join(err, ds.close()) }()
	if err := s.disk.copyKVs(ds); err != nil {
		return fmt.Errorf("copy keyed state: %w", err)
	}
	w := s.newWriter(ds, f)
	w.newFile = true
	for done := false; !done; {
		if err := ds.update(func(tx *bbolt.Tx) (err error) {
			done, err = w.write(tx)
			return err
		}); err != nil {
			return err
		}
		w.mem.reset()
	}
	return nil
}

// copyKVs copies the state machine's key-value entries to another file of the same store, in
// transactions of bounded size.
func (ds *diskStore) copyKVs(to *diskStore) error {
	var from []byte
	for more := true; more; {
		var kvs []storage.KV
		if err := ds.view(func(tx *bbolt.Tx) error {
			kvs, more = nil, false
			n := 0
			c := tx.Bucket(bucketKV).Cursor()
			for k, v := c.Seek(from); k != nil; k, v = c.Next() {
				n += len(k) + len(v)
				if n > ds.slice && len(kvs) > 0 {
					from, more = bytes.Clone(k), true
					return nil
				}
				// Copy the stored value with its checksum, without verifying it, so that a damaged
				// value stays detectable in the new file.
				kvs = append(kvs, storage.KV{Key: string(k), Value: bytes.Clone(v)})
			}
			return nil
		}); err != nil {
			return err
		}
		if err := to.update(func(tx *bbolt.Tx) error {
			b := tx.Bucket(bucketKV)
			b.FillPercent = 0.9
			for _, kv := range kvs {
				if err := b.Put([]byte(kv.Key), kv.Value); err != nil {
					return err
				}
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return ds.copyTotal(func(v []byte) error {
		return to.update(func(tx *bbolt.Tx) error { return tx.Bucket(bucketStore).Put(keyTotal, v) })
	})
}
