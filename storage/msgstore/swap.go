package msgstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
)

// swapFile replaces the store's file with the one at newPath, in the same directory, while readers
// continue. The new file must be a complete, closed and synced store with the same identity. It
// must hold every message that the memtable expects on disk, so the caller holds s.checkpoint. If
// park is not empty, the old file is kept under that path in the same directory.
//
// After a power cut, one of the two files is in place and complete. After an error the old file
// stays in use. If the error wraps storage.ErrFailed, a restart may find either file.
//
// Readers wait only for a pointer swap, and the swap waits only for running reads.
func (s *Store) swapFile(newPath, park string) error {
	ds := s.disk
	s.auditing.Store(false) // stop the background checks of the indexes: they would delay the swap, and the new file is consistent
	fail := func(err error) error { return fmt.Errorf("replace %s by %s: %w", ds.path, newPath, err) }
	if ds.failed.Load() {
		return fail(storage.ErrFailed)
	}
	if err := s.install(); err != nil {
		return fail(err)
	}
	if _, err := os.Stat(newPath); err != nil {
		return fail(err) // check that the new file exists first, because openFile would create a missing file
	}
	db, err := openFile(newPath, s.noSync, ds.mapping, nil)
	if err != nil {
		return fail(err)
	}
	next := &openDB{db: db}
	check := &diskStore{path: newPath, openDB: next}
	err = check.view(func(tx *bbolt.Tx) error { return check.identify(tx) })
	if err == nil && check.uid != ds.uid {
		err = fmt.Errorf("it is another store's: %w", storage.ErrCorrupt)
	}
	if err == nil && park != "" {
		if err = quarantineFile(ds.path, park); err != nil {
			err = asFailed(err)
		}
	}
	if err != nil {
		return fail(errors.Join(err, next.close()))
	}
	if runtime.GOOS == "windows" {
		// Windows cannot rename or replace an open file.
		return s.swapClosed(next, newPath)
	}
	if err := boltfile.Rename(newPath, ds.path); err != nil {
		return fail(errors.Join(asFailed(err), next.close()))
	}
	syncErr := boltfile.SyncDir(filepath.Dir(ds.path))
	ds.mu.Lock()
	old := ds.openDB
	ds.openDB = next
	ds.mu.Unlock()
	if syncErr != nil {
		ds.failed.Store(true)
		return fail(errors.Join(storage.ErrFailed, syncErr, old.close()))
	}
	if err := old.close(); err != nil {
		// Closing the old file failed. It is no longer needed, so only log the error.
		s.log.Warn("Closing a message store's file that has been replaced failed.", "file", ds.path, "error", err)
	}
	return nil
}

// swapClosed finishes swapFile with both files closed. Readers block meanwhile.
func (s *Store) swapClosed(next *openDB, newPath string) error {
	ds := s.disk
	ds.mu.Lock()
	defer ds.mu.Unlock()
	err := errors.Join(next.close(), ds.openDB.close())
	if err == nil {
		err = boltfile.Rename(newPath, ds.path)
	}
	if err == nil {
		err = boltfile.SyncDir(filepath.Dir(ds.path))
	}
	db, openErr := openFile(ds.path, s.noSync, ds.mapping, nil)
	if openErr == nil {
		ds.openDB = &openDB{db: db}
	}
	if err = errors.Join(err, openErr); err != nil {
		ds.failed.Store(true)
		return fmt.Errorf("replace %s by %s: %w: %w", ds.path, newPath, storage.ErrFailed, err)
	}
	return nil
}

// quarantineFile gives the file at path a second name, and leaves it in place.
func quarantineFile(path, name string) error {
	if err := os.Link(path, name); err != nil {
		// The file system has no hard links, so rename the file instead. For a moment there is then
		// no file under the old name. After a power cut at that moment, an operator has to
		// intervene.
		if err := boltfile.Rename(path, name); err != nil {
			return err
		}
	}
	return boltfile.SyncDir(filepath.Dir(path))
}
