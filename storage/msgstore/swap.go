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
	im := s.image
	s.auditing.Store(false) // stop the audits: they would delay the swap, and the new file is consistent
	fail := func(err error) error { return fmt.Errorf("replace %s by %s: %w", im.path, newPath, err) }
	if im.failed.Load() {
		return fail(storage.ErrFailed)
	}
	if err := s.install(); err != nil {
		return fail(err)
	}
	if _, err := os.Stat(newPath); err != nil {
		return fail(err) // openFile would create it
	}
	db, err := openFile(newPath, s.noSync, im.mapping, nil)
	if err != nil {
		return fail(err)
	}
	next := &open{db: db}
	check := &image{path: newPath, open: next}
	err = check.view(func(tx *bbolt.Tx) error { return check.identify(tx) })
	if err == nil && check.uid != im.uid {
		err = fmt.Errorf("it is another store's: %w", storage.ErrCorrupt)
	}
	if err == nil && park != "" {
		if err = parkFile(im.path, park); err != nil {
			err = failure(err)
		}
	}
	if err != nil {
		return fail(errors.Join(err, next.close()))
	}
	if runtime.GOOS == "windows" {
		// Windows cannot rename or replace an open file.
		return s.swapClosed(next, newPath)
	}
	if err := boltfile.Rename(newPath, im.path); err != nil {
		return fail(errors.Join(failure(err), next.close()))
	}
	syncErr := boltfile.SyncDir(filepath.Dir(im.path))
	im.mu.Lock()
	old := im.open
	im.open = next
	im.mu.Unlock()
	if syncErr != nil {
		im.failed.Store(true)
		return fail(errors.Join(storage.ErrFailed, syncErr, old.close()))
	}
	if err := old.close(); err != nil {
		// The old file is no longer needed, so only log the error.
		s.log.Warn("Closing a message store's file that has been replaced failed.", "file", im.path, "error", err)
	}
	return nil
}

// swapClosed finishes swapFile with both files closed. Readers block meanwhile.
func (s *Store) swapClosed(next *open, newPath string) error {
	im := s.image
	im.mu.Lock()
	defer im.mu.Unlock()
	err := errors.Join(next.close(), im.open.close())
	if err == nil {
		err = boltfile.Rename(newPath, im.path)
	}
	if err == nil {
		err = boltfile.SyncDir(filepath.Dir(im.path))
	}
	db, openErr := openFile(im.path, s.noSync, im.mapping, nil)
	if openErr == nil {
		im.open = &open{db: db}
	}
	if err = errors.Join(err, openErr); err != nil {
		im.failed.Store(true)
		return fmt.Errorf("replace %s by %s: %w: %w", im.path, newPath, storage.ErrFailed, err)
	}
	return nil
}

// quarantineFile gives the file at path a second name, and leaves it in place.
func parkFile(path, name string) error {
	if err := os.Link(path, name); err != nil {
		// The file system has no hard links. For a moment there is no file under the old name, and
		// a power cut at that moment needs an operator.
		if err := boltfile.Rename(path, name); err != nil {
			return err
		}
	}
	return boltfile.SyncDir(filepath.Dir(path))
}
