package boltfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/vfs"
)

// DraftSuffix marks a database that may be incomplete on disk. No later process reads it.
const DraftSuffix = ".new"

// ErrDraftLost says that a draft's sync found no room. Its contents cannot be trusted, so the error
// wraps storage.ErrCorrupt.
var ErrDraftLost = fmt.Errorf("%w: the disk had no room for a new file", storage.ErrCorrupt)

// draftPages is the length of a draft. A small database stays within it, and so saves the sync
// that growth costs. The unused pages are a hole.
const draftPages = 16

// OpenDraft creates a database that Install will move to path. Until then nothing is synced.
// o.PageSize is required.
func OpenDraft(path string, o bbolt.Options, init func(*bbolt.Tx) error) (*bbolt.DB, error) {
	o.Timeout, o.NoSync, o.NoGrowSync = LockTimeout, true, true
	o.OpenFile = func(name string, _ int, perm os.FileMode) (*os.File, error) {
		f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, perm)
		if err != nil {
			return nil, err
		}
		if _, err = f.WriteAt(emptyDatabase(o.PageSize), 0); err == nil {
			err = errors.Join(f.Truncate(int64(draftPages*o.PageSize)), vfs.Inherit(f))
		}
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		return f, nil
	}
	db, err := open(path+DraftSuffix, o)
	if err != nil {
		return nil, err
	}
	if err := Update(db, init); err != nil {
		return nil, errors.Join(fmt.Errorf("create %s: %w", path, err), db.Close())
	}
	return db, nil
}

// emptyDatabase returns two meta pages, a free list and a root without entries. bbolt would write
// the same into an empty file, but it always syncs them.
func emptyDatabase(pageSize int) []byte {
	const (
		leafFlag, metaFlag, freelistFlag = 0x02, 0x04, 0x10
		magic, version                   = 0xed0cdaed, 2
		freelist, root, pages            = 2, 3, 4
		header                           = 16
	)
	b, order := make([]byte, pages*pageSize), binary.NativeEndian
	for id, flag := range [pages]uint16{metaFlag, metaFlag, freelist: freelistFlag, root: leafFlag} {
		page := b[id*pageSize:]
		order.PutUint64(page, uint64(id))
		order.PutUint16(page[8:], flag)
		if flag != metaFlag {
			continue
		}
		meta := page[header:]
		order.PutUint32(meta, magic)
		order.PutUint32(meta[4:], version)
		order.PutUint32(meta[8:], uint32(pageSize))
		order.PutUint64(meta[16:], root)
		order.PutUint64(meta[32:], freelist)
		order.PutUint64(meta[40:], pages)
		order.PutUint64(meta[48:], uint64(id)) // the transaction
		sum := fnv.New64a()
		sum.Write(meta[:56])
		order.PutUint64(meta[56:], sum.Sum64())
	}
	return b
}

// Install makes a draft and its directory durable, and renames the draft to path. Its later
// transactions sync. None may run meanwhile. After an error other than storage.ErrFailed or
// ErrDraftLost it is still a draft.
func Install(db *bbolt.DB, path string) error {
	// The directory comes first: a process that finds the final name relies on it.
	dir := filepath.Dir(path)
	if err := syncDirAfter(filepath.Dir(dir), func() error { return nil }); err != nil {
		return err
	}
	return syncDirAfter(dir, func() error {
		if err := SyncDB(db); err != nil {
			return draftSyncFailed(db.Path(), err)
		}
		if err := Rename(db.Path(), path); err != nil {
			return err
		}
		db.NoSync, db.NoGrowSync = false, false
		return nil
	})
}

// syncDirAfter makes a change and syncs dir. Without a free descriptor it fails before the change.
// It does not wait for one, because its caller may be the goroutine that closes files.
func syncDirAfter(dir string, change func() error) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close() // was only read
	if err := change(); err != nil {
		return err
	}
	if err := do(OpSyncDir, dir, "", f.Sync); err != nil {
		return draftSyncFailed(dir, err)
	}
	return nil
}

// draftSyncFailed does not wrap the cause, so that nobody retries after ENOSPC: the kernel may have
// dropped the pages, and nothing writes them again.
func draftSyncFailed(path string, cause error) error {
	kind := storage.ErrFailed
	if vfs.IsNoSpace(cause) {
		kind = ErrDraftLost
	}
	return fmt.Errorf("%w: sync %s: %v", kind, path, cause)
}
