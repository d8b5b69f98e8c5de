package msgstore

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
	"petiole/storage/vfs"
)

// A draft is a new store that has not been synced. Its file has a temporary name, so after a crash
// the next process finds either no store or a complete one. The log must still hold every record
// that was applied to a draft, as for any store that has no checkpoint yet.

// ErrDraftLost means that the first sync of a store created with Options.Draft failed on a full
// disk. It wraps storage.ErrCorrupt. The caller must close the store, reopen it and replay the log.
var ErrDraftLost = boltfile.ErrDraftLost

// canDraft reports whether a store in dir can be created unsynced under a temporary name (see
// Options.Draft). Windows cannot, because it cannot rename an open file.
func canDraft(dir string) bool {
	_, err := os.Stat(dir)
	return errors.Is(err, fs.ErrNotExist) && runtime.GOOS != "windows"
}

// openDraft creates dir with an empty store that is not synced yet. It writes all of the store's
// files at once, so that a full disk is detected here and not later.
func openDraft(dir string, o Options) (*Store, error) {
	fail := func(err error) (*Store, error) { return nil, fmt.Errorf("create message store: %w", asFailed(err)) }
	if err := vfs.OS.MkdirAll(filepath.Dir(dir)); err != nil {
		return fail(err)
	}
	if err := vfs.Mkdir(dir); err != nil {
		return fail(err)
	}
	if err := boltfile.Create(filepath.Join(dir, HighWaterFile), make([]byte, 2*highWaterSlot)); err != nil {
		return fail(err)
	}
	var uid [16]byte
	_, _ = rand.Read(uid[:]) // never fails
	path := filepath.Join(dir, FileName)
	db, err := boltfile.OpenDraft(path, boltOptions(0, o.mapping()), layout(uid))
	if err != nil {
		return fail(err)
	}
	db.AllocSize = allocSize
	s := newStore(path, db, o)
	s.draft.Store(true)
	if err := s.load(o.lazy); err != nil {
		return nil, errors.Join(err, s.disk.close())
	}
	s.configureTable(o)
	return s, nil
}

// Install makes a store created with Options.Draft durable under its final name, without a
// checkpoint. It does nothing for any other store. It can be retried after a lack of space or file
// descriptors, but not after ErrDraftLost.
func (s *Store) Install() error {
	if !s.draft.Load() {
		return nil
	}
	s.checkpoint.Lock()
	defer s.checkpoint.Unlock()
	if s.Closed() {
		return storage.ErrClosed
	}
	return s.install()
}

// install is Install for a caller that holds s.checkpoint.
func (s *Store) install() error {
	if !s.draft.Load() {
		return nil
	}
	ds, err := s.disk, storage.ErrFailed
	if s.draftLost {
		err = ErrDraftLost
	} else if !ds.failed.Load() {
		err = s.checkWrite(boltfile.Install(ds.db, ds.path))
		s.draftLost = errors.Is(err, ErrDraftLost)
	}
	if err != nil {
		return fmt.Errorf("install %s: %w", ds.path, err)
	}
	s.draft.Store(false)
	return nil
}

// openRaw opens the store's file for reading, under its current name.
func (s *Store) openRaw() (*os.File, error) {
	if s.draft.Load() {
		if f, err := os.Open(s.disk.path + boltfile.DraftSuffix); !errors.Is(err, fs.ErrNotExist) {
			return f, err
		}
	}
	return os.Open(s.disk.path)
}
