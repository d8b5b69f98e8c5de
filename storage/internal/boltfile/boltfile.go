// Package boltfile opens bbolt files for all of Petiole's storage. It never hangs on a file lock
// and never leaves a half-created file. It turns bbolt's panics, and faults in the memory map of a
// failing disk, into errors.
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

// LockTimeout is how long Open waits for another process to unlock a file.
const LockTimeout = time.Second

// createAlloc is how much unused space bbolt allocates in a new file. Its default of 16 MiB would
// be far more than many of these files ever hold.
const createAlloc = 16 << 10

// minSize is a lower bound on the size of a database: two pages of the smallest size.
const minSize = 2 * 4096

// maxSize is the size of the largest file that can be mapped. A 64-bit program may have written a
// file that a 32-bit one cannot map.
const maxSize = math.MaxInt

func tooLong(path string, size int64) error {
	return fmt.Errorf("open %s, of %d MiB: %w", path, size>>20, storage.ErrNoAddressSpace)
}

// Open opens the file at path, or creates it with mode 0600. A new file appears under its name only
// after init has succeeded and the contents are synced. Open fails with storage.ErrLocked if
// another process has the file open, with storage.ErrCorrupt if it is damaged or not a database,
// and with storage.ErrNoAddressSpace if it cannot be mapped.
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
	case err == nil && fi.Size() < minSize: // reject a file this short here, because bbolt would treat an empty file as a new database
		return nil, &storage.CorruptError{File: path, Reason: fmt.Sprintf("the file is truncated to %d bytes", fi.Size())}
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
			// If bbolt panicked, the file is still open and mapped, and the mapping keeps the file
			// lock, so release the lock explicitly. After an ordinary error bbolt has already
			// closed the file.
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
		return nil, fmt.Errorf("open %s: %w: %w", path, storage.ErrNoAddressSpace, err)
	case fromSystem(err):
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	// Any other error means that bbolt rejects the file's contents, for example a truncated file.
	return nil, &storage.CorruptError{File: path, Reason: err.Error()}
}

// fromSystem reports whether err comes from the operating system.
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
			err = vfs.Inherit(f) // a newly created file must get the owner of its directory
		}
		return f, err
	}
	o.NoSync, o.NoGrowSync = true, true // skip bbolt's syncs: the file is synced once, before it is renamed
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

// Guard runs fn, which works on the file at path, and returns its error. A panic or memory fault in
// fn, caused by an unreadable or invalid page, becomes a storage.CorruptError. The error of a
// closed database becomes storage.ErrClosed.
func Guard(path string, fn func() error) (err error) {
	old := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(old)
		if r := recover(); r != nil {
			err = &storage.CorruptError{File: path, Reason: describePanic(r)}
		}
	}()
	if err = fn(); errors.Is(err, berrors.ErrDatabaseNotOpen) {
		return storage.ErrClosed
	}
	return err
}

// OpenReadOnly opens the file at path read-only, and shares it with other readers. If free is set,
// it loads the free list, so that Stats reports the number of free pages.
func OpenReadOnly(path string, free bool) (*bbolt.DB, error) {
	fi, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	switch {
	case fi.Size() > maxSize:
		return nil, tooLong(path, fi.Size())
	case fi.Size() < minSize:
		return nil, &storage.CorruptError{File: path, Reason: fmt.Sprintf("the file is truncated to %d bytes", fi.Size())}
	}
	return open(path, bbolt.Options{
		ReadOnly: true, Timeout: LockTimeout, FreelistType: bbolt.FreelistMapType, PreLoadFreelist: free,
	})
}
