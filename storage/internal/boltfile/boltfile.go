// Package boltfile opens bbolt files the way all of Petiole's storage needs it:
// never hanging on a lock, never leaving a half-made file behind, and turning
// what bbolt reports by panicking, and what a failing disk does to a memory
// map, into errors.
package boltfile

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"petiole/storage"
	"petiole/storage/vfs"
)

// LockTimeout is how long Open waits for another process to let go of a file.
const LockTimeout = time.Second

// createAlloc is how much a new file is larger than what is in it: bbolt's own
// 16 MiB would be most of the length of many.
const createAlloc = 16 << 10

// minSize is what every database exceeds: two pages of the smallest size.
const minSize = 2 * 4096

// maxSize is the longest file that can be mapped: one of a program of 64 bits may
// be beyond what this one has addresses for.
const maxSize = math.MaxInt

func tooLong(path string, size int64) error {
	return fmt.Errorf("open %s, of %d MiB: %w", path, size>>20, storage.ErrNoAddresses)
}

// Open opens the file at path. If there is none it is created (mode 0600), and
// appears under its name only once init has succeeded and everything is on
// disk. Errors are storage.ErrLocked if another process has it open, and
// storage.ErrCorrupt if it is not a database or a damaged one, and
// storage.ErrNoAddresses if it cannot be mapped.
func Open(path string, o bbolt.Options, init func(*bbolt.Tx) error) (*bbolt.DB, error) {
	if o.Timeout == 0 {
		o.Timeout = LockTimeout
	}
	fi, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = create(path, o, init)
	case err == nil && fi.Size() > maxSize:
		return nil, tooLong(path, fi.Size())
	case err == nil && fi.Size() < minSize: // an empty one bbolt would take for new
		return nil, &storage.CorruptError{File: path, Reason: fmt.Sprintf("the file has been cut to %d bytes", fi.Size())}
	}
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", path, err)
	}
	return open(path, o)
}

func open(path string, o bbolt.Options) (db *bbolt.DB, err error) {
	if err := pinned(); err != nil {
		return nil, err
	}
	var file *os.File
	openFile := o.OpenFile
	if openFile == nil {
		openFile = os.OpenFile
	}
	o.OpenFile = func(name string, flag int, perm os.FileMode) (f *os.File, err error) {
		file, err = openFile(name, flag, perm)
		return file, err
	}
	defer func() {
		if err != nil && file != nil {
			// A panic of bbolt's leaves it open and mapped, which keeps the lock.
			// Without one it is closed already.
			unlock(file)
			_ = file.Close()
		}
	}()
	err = Guard(path, func() (err error) {
		db, err = bbolt.Open(path, 0o600, &o)
		return err
	})
	switch {
	case err == nil:
		return db, nil
	case errors.Is(err, berrors.ErrTimeout):
		return nil, fmt.Errorf("open %s: %w", path, storage.ErrLocked)
	case errors.Is(err, berrors.ErrInvalid), errors.Is(err, berrors.ErrVersionMismatch), errors.Is(err, berrors.ErrChecksum):
		return nil, &storage.CorruptError{File: path, Reason: "not a database of this kind (" + err.Error() + ")"}
	case errors.Is(err, storage.ErrCorrupt):
		return nil, err
	case errors.Is(err, syscall.ENOMEM):
		return nil, fmt.Errorf("open %s: %w: %w", path, storage.ErrNoAddresses, err)
	case fromSystem(err):
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	// What is left is what bbolt does not like in the file: it has been cut, say.
	return nil, &storage.CorruptError{File: path, Reason: err.Error()}
}

// fromSystem reports whether an error is the operating system's.
func fromSystem(err error) bool {
	var errno syscall.Errno
	var path *fs.PathError
	var call *os.SyscallError
	return errors.As(err, &errno) || errors.As(err, &path) || errors.As(err, &call) || errors.Is(err, berrors.ErrMaxSizeReached)
}

func create(path string, o bbolt.Options, init func(*bbolt.Tx) error) error {
	tmp := path + DraftSuffix
	if err := Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	openFile := o.OpenFile
	if openFile == nil {
		openFile = os.OpenFile
	}
	o.OpenFile = func(name string, flag int, perm os.FileMode) (*os.File, error) {
		f, err := openFile(name, flag, perm)
		if err == nil {
			err = vfs.Inherit(f) // tmp was not there
		}
		return f, err
	}
	o.NoSync, o.NoGrowSync = true, true // one sync before the rename covers all
	db, err := open(tmp, o)
	if err != nil {
		return err
	}
	db.AllocSize = createAlloc
	if init != nil {
		err = Update(db, init)
	}
	if err = errors.Join(err, SyncDB(db), db.Close()); err != nil {
		return err
	}
	if err := Rename(tmp, path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// Guard runs fn, which works on the file at path, and returns its error; a
// panic or a fault in it (a page that cannot be read, a structure that makes
// no sense) becomes a storage.CorruptError, and a closed database
// storage.ErrClosed.
func Guard(path string, fn func() error) (err error) {
	old := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(old)
		if r := recover(); r != nil {
			err = &storage.CorruptError{File: path, Reason: plain(r)}
		}
	}()
	if err = fn(); errors.Is(err, berrors.ErrDatabaseNotOpen) {
		return storage.ErrClosed
	}
	return err
}

// OpenReadOnly opens the file at path for reading only: it changes nothing, and
// shares the file with other readers. With free, the list of free pages is
// loaded, so that Stats has their number.
func OpenReadOnly(path string, free bool) (*bbolt.DB, error) {
	fi, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	switch {
	case fi.Size() > maxSize:
		return nil, tooLong(path, fi.Size())
	case fi.Size() < minSize:
		return nil, &storage.CorruptError{File: path, Reason: fmt.Sprintf("the file has been cut to %d bytes", fi.Size())}
	}
	return open(path, bbolt.Options{
		ReadOnly: true, Timeout: LockTimeout, FreelistType: bbolt.FreelistMapType, PreLoadFreelist: free,
	})
}
