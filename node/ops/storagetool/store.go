// Package storagetool inspects and maintains the store directory of a stopped program. It reports
// disk usage ([Store.Stat]), checks all data ([Store.Verify]) and lists the log ([Store.Dump]),
// using the storage packages' own checks. It also repairs ([Store.Salvage]) and compacts
// ([Store.Compact]) stream files, and makes and restores backups ([Store.Backup], [Restore]). Only
// a backup also works while the program runs ([Running.Send], [BackupRunning]).
package storagetool

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"syscall"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/catalog"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/vfs"
)

// ErrNoStore says that a directory is not a store directory.
var ErrNoStore = errors.New("not a store directory")

// Store is an open store directory. While it is open, no edge or hub can start on the directory.
type Store struct {
	// Program is the program name to show in suggested commands; "edge" if empty.
	Program string
	// Progress follows the reading of the streams' files.
	Progress Progress

	dir  string
	lock io.Closer // nil if the directory has no lock file, as in a copied store
	// readOnly says why the store is read-only. It is nil if the store is writable.
	readOnly error
	free     func(dir string) (int64, error) // returns the file system's free space
}

// Open takes the lock of the store in dir. It fails with storage.ErrLocked if a
// running program has it and with ErrNoStore if dir holds no store.
func Open(dir string) (*Store, error) {
	s := &Store{dir: dir, free: vfs.OS.Free}
	_, metaErr := os.Stat(s.path("meta.db"))
	_, walErr := os.Stat(s.path("wal"))
	if errors.Is(metaErr, fs.ErrNotExist) && errors.Is(walErr, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w: it has neither wal nor meta.db", dir, ErrNoStore)
	}
	if err := CheckEntries(dir); err != nil {
		return nil, err
	}
	lock := s.path("LOCK")
	if _, err := os.Stat(lock); errors.Is(err, fs.ErrNotExist) {
		return s, nil // do not create a lock file just to read
	}
	var err error
	s.lock, err = vfs.OS.Lock(lock)
	if errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission) { // the store is not writable: it is a read-only file system snapshot, or belongs to another user
		s.readOnly = err
		s.lock, err = vfs.LockRead(lock)
	}
	if err != nil {
		return nil, fmt.Errorf("open store %s: %w", dir, err)
	}
	return s, nil
}

// forChange prepares the store for a change. It locks a store that has no lock file yet, such as a
// copy, so that no program can start on it meanwhile.
func (s *Store) forChange() error {
	if s.readOnly != nil {
		return fmt.Errorf("change store %s: %w", s.dir, s.readOnly)
	}
	if s.lock != nil {
		return nil
	}
	lock, err := vfs.OS.Lock(s.path("LOCK"))
	if err != nil {
		return fmt.Errorf("lock store %s: %w", s.dir, err)
	}
	s.lock = lock
	return nil
}

// Close lets programs use the store again.
func (s *Store) Close() error {
	if s.lock == nil {
		return nil
	}
	return s.lock.Close()
}

// command returns the command line that runs the named storage command. Error messages suggest it
// as a remedy.
func (s *Store) command(name string) string {
	return "`" + cmp.Or(s.Program, "edge") + " storage " + name + "`"
}

func (s *Store) path(name string) string { return filepath.Join(s.dir, name) }

// walk calls fn for every file and directory in the store, with its relative name in slash form. It
// follows symbolic links, as the program does: an operator may have moved the log to another disk.
// fn may return fs.SkipDir for a directory.
func (s *Store) walk(fn func(name string, fi fs.FileInfo) error) error {
	return s.walkDir("", nil, fn)
}

// walkDir does walk's work for one directory. above holds that directory's ancestors.
func (s *Store) walkDir(dir string, above []fs.FileInfo, fn func(name string, fi fs.FileInfo) error) error {
	entries, err := os.ReadDir(s.path(filepath.FromSlash(dir)))
	if err != nil {
		return err
	}
	self, err := os.Stat(s.path(filepath.FromSlash(dir)))
	if err != nil {
		return err
	}
	above = append(above, self)
	for _, e := range entries {
		if e.Name() == vfs.LostFound {
			continue
		}
		name := path.Join(dir, e.Name())
		fi, err := os.Stat(s.path(filepath.FromSlash(name)))
		if err != nil {
			return err
		}
		switch err := fn(name, fi); {
		case fi.IsDir() && errors.Is(err, fs.SkipDir):
			continue
		case err != nil:
			return err
		}
		if !fi.IsDir() {
			continue
		}
		if slices.ContainsFunc(above, func(a fs.FileInfo) bool { return os.SameFile(a, fi) }) {
			return fmt.Errorf("%s leads back to a directory that it is in", s.path(filepath.FromSlash(name)))
		}
		if err := s.walkDir(name, above, fn); err != nil {
			return err
		}
	}
	return nil
}

// streams reads which streams the store has.
func (s *Store) streams() ([]catalog.Stream, error) {
	meta, err := metadb.OpenReadOnly(s.path("meta.db"))
	if err != nil {
		return nil, err
	}
	records, err := catalog.Streams(meta)
	return records, errors.Join(err, meta.Close())
}

// written returns the store's saved write counters.
func (s *Store) written() (jetstream.Written, error) {
	meta, err := metadb.OpenReadOnly(s.path("meta.db"))
	if err != nil {
		return jetstream.Written{}, err
	}
	w, err := jetstream.ReadWritten(meta)
	return w, errors.Join(err, meta.Close())
}

// names returns the streams' names by group.
func names(records []catalog.Stream) map[storage.GroupID]string {
	m := map[storage.GroupID]string{storage.MetaGroup: "(meta)"}
	for _, r := range records {
		m[r.Group] = r.Name
	}
	return m
}

// Group returns the group of the stream of that name; ErrNoStream if there is
// none.
func (s *Store) Group(stream string) (storage.GroupID, error) {
	records, err := s.streams()
	if err != nil {
		return 0, err
	}
	for _, r := range records {
		if r.Name == stream {
			return r.Group, nil
		}
	}
	return 0, fmt.Errorf("%w: %q", ErrNoStream, stream)
}
