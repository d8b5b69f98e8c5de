package boltfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync/atomic"
	"syscall"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/vfs"
)

// Op is a kind of change to files.
type Op int

// The changes that a Tap sees.
const (
	OpRename  Op = iota // within one directory, replacing an existing file
	OpRemove            // removal of a file or an empty directory
	OpSyncDir           // makes a directory's entries durable
	OpSync              // makes a file's contents durable
	OpRefresh           // syncs a file and drops it from the page cache
	OpCreate            // creation of a file, without a sync
)

// Tap intercepts the file operations of this package and may make them fail. Tests use it to
// simulate power cuts (see package simbolt). Production code never sets one.
type Tap interface {
	// Update is called instead of db.Update(fn).
	Update(db *bbolt.DB, fn func(*bbolt.Tx) error) error
	// Before is called before a change. If it returns an error, the change fails with that error.
	Before(op Op, name string) error
	// Done is called after a change. newname is set for a rename.
	Done(op Op, name, newname string)
}

var tap atomic.Pointer[Tap]

// SetTap installs t for the whole process; nil removes it. For tests only.
func SetTap(t Tap) {
	if t == nil {
		tap.Store(nil)
		return
	}
	tap.Store(&t)
}

// Update runs a write transaction on db and returns when it is durable. All of Petiole's write
// transactions go through here. storage.ErrCorrupt means that a page to be freed has a wrong length
// (see lengths.go), and that nothing has changed.
//
// Operating system errors can be extracted with errors.As, even where bbolt keeps only their text.
// A failed sync is storage.ErrFailed, even on a full disk: the new meta page may be visible
// although bbolt has rolled back, so a retry would overwrite pages in use.
func Update(db *bbolt.DB, change func(*bbolt.Tx) error) (err error) {
	committing, announced, path := false, false, ""
	defer func() {
		if announced {
			vfs.EndChange(path)
		}
	}()
	fn := func(tx *bbolt.Tx) error {
		err := change(tx)
		if err == nil {
			err = checkLengths(tx)
		}
		committing = err == nil
		if committing && !announced {
			announced, path = true, db.Path()
			vfs.BeginChange(vfs.Commit, path)
		}
		return err
	}
	if t := tap.Load(); t != nil {
		err = (*t).Update(db, fn)
	} else {
		err = db.Update(fn)
	}
	if committing && fromSync(err) {
		return SyncFailed(db.Path(), withErrno(err))
	}
	return withErrno(err)
}

// fromSync reports whether a commit failed in a sync. bbolt returns fdatasync's errno unwrapped,
// and wraps the errors of all other calls.
func fromSync(err error) bool {
	switch err := err.(type) { //nolint:errorlint // wrapping is what tells the calls apart
	case nil:
		return false
	case syscall.Errno:
		return true
	case *fs.PathError:
		return err.Op == "sync"
	}
	return strings.HasPrefix(err.Error(), "file sync error: ")
}

// SyncFailed wraps the error of a failed sync in storage.ErrFailed, because the kernel may have
// dropped the unwritten pages. Use it for files that stay in use after the error. A nil error and
// "too many open files" are returned unchanged.
func SyncFailed(path string, err error) error {
	if err == nil || vfs.IsNoFiles(err) {
		return err
	}
	return fmt.Errorf("%w: sync %s: %w", storage.ErrFailed, path, err)
}

// withErrno makes a transaction's error wrap the errno of its cause. That is needed because bbolt
// keeps only the error's text when a file cannot grow. If the text names neither a full disk nor a
// full quota, the errno is EIO.
func withErrno(err error) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	if !strings.HasPrefix(text, "file resize error: ") && !strings.HasPrefix(text, "file sync error: ") || errors.As(err, new(syscall.Errno)) {
		return err
	}
	errno := syscall.EIO
	for _, e := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT} {
		if strings.HasSuffix(text, e.Error()) {
			errno = e
		}
	}
	return &growError{err, errno}
}

// growError is a bbolt error together with the errno of its cause.
type growError struct {
	error
	errno syscall.Errno
}

func (e *growError) Unwrap() []error { return []error{e.error, e.errno} }

// do performs a file operation, and lets the test hook (Tap), if one is set, observe it or make it
// fail.
func do(op Op, name, newname string, change func() error) error {
	t := tap.Load()
	if t == nil {
		return change()
	}
	if err := (*t).Before(op, name); err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	(*t).Done(op, name, newname)
	return nil
}

// Create writes a new file. Its name is durable after SyncDir, its contents after Sync.
func Create(name string, contents []byte) error {
	return do(OpCreate, name, "", func() error {
		f, err := vfs.Create(name)
		if err != nil {
			return err
		}
		_, err = f.WriteAt(contents, 0)
		return errors.Join(err, f.Close())
	})
}

// Rename renames a file within its directory; durable only after SyncDir.
func Rename(oldname, newname string) error {
	return do(OpRename, oldname, newname, func() error {
		vfs.BeginChange(vfs.Unlink, newname)
		defer vfs.EndChange(newname)
		return os.Rename(oldname, newname)
	})
}

// Remove deletes a file or an empty directory; durable only after SyncDir.
func Remove(name string) error {
	return do(OpRemove, name, "", func() error {
		vfs.BeginChange(vfs.Unlink, name)
		defer vfs.EndChange(name)
		return os.Remove(name)
	})
}

// SyncDir makes creations, renames and removals in dir durable.
func SyncDir(dir string) error {
	return do(OpSyncDir, dir, "", func() error { return vfs.OS.SyncDir(dir) })
}

// SyncDB syncs a database that was opened with bbolt's NoSync and NoGrowSync, which makes its
// commits durable.
func SyncDB(db *bbolt.DB) error {
	return do(OpSync, db.Path(), "", db.Sync)
}

// Sync makes the contents and the length of an open file durable.
func Sync(f *os.File) error {
	return do(OpSync, f.Name(), "", func() error { return datasync(f) })
}
