package boltfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltpages"
	"petiole/storage/vfs"
)

// DraftSuffix marks a database that may be incomplete on disk. No later process reads it.
const DraftSuffix = ".new"

// ErrDraftLost means that the first sync of a draft (a new database created by OpenDraft) failed on
// a full disk. The file's contents cannot be trusted, so the error wraps storage.ErrCorrupt.
var ErrDraftLost = fmt.Errorf("%w: the disk had no room for a new file", storage.ErrCorrupt)

// draftPages is the initial size, in pages, of a file that OpenDraft creates. A small database fits
// without growing the file, which would cost a sync. The unused pages are a hole in the file, so
// they take no disk space.
const draftPages = 16

// OpenDraft creates a draft: a database under a temporary name, whose writes are not synced.
// Install makes it durable and moves it to path. o.PageSize is required.
func OpenDraft(path string, o bbolt.Options, init func(*bbolt.Tx) error) (*bbolt.DB, error) {
	o.Timeout, o.NoSync, o.NoGrowSync = LockTimeout, true, true
	o.OpenFile = func(name string, _ int, perm os.FileMode) (*os.File, error) {
		f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, perm)
		if err != nil {
			return nil, err
		}
		// Write the initial pages here. bbolt would write the same pages into an empty file, but it
		// would also sync them.
		if _, err = f.WriteAt(boltpages.EmptyDatabase(o.PageSize), 0); err == nil {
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

// Install makes a database created by OpenDraft durable, together with its directory, and renames
// it to path. Later transactions are synced as usual. No transaction may run during Install. After
// an error other than storage.ErrFailed or ErrDraftLost, the database is still an unsynced draft.
func Install(db *bbolt.DB, path string) error {
	// Sync the parent of the file's directory first. A process that finds the file under its final
	// name assumes that the directory itself is durable.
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

// syncDirAfter calls change and then syncs dir. If the process has too many open files, it fails
// before calling change. It does not wait for a file descriptor to become free, because its caller
// may be the goroutine that closes files.
func syncDirAfter(dir string, change func() error) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close() // read-only
	if err := change(); err != nil {
		return err
	}
	if err := do(OpSyncDir, dir, "", f.Sync); err != nil {
		return draftSyncFailed(dir, err)
	}
	return nil
}

// draftSyncFailed returns the error for a failed sync of a new database. The error does not wrap
// the cause, so that no caller retries after ENOSPC: the kernel may have dropped the pages, and
// nothing writes them again.
func draftSyncFailed(path string, cause error) error {
	kind := storage.ErrFailed
	if vfs.IsNoSpace(cause) {
		kind = ErrDraftLost
	}
	return fmt.Errorf("%w: sync %s: %v", kind, path, cause)
}
