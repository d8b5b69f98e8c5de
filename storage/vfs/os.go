package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sort"
	"time"
)

// LostFound is a directory at the root of some file systems. Only root may read it.
const LostFound = "lost+found"

// ErrLocked is wrapped by Lock's error if another process holds the lock.
var ErrLocked = errors.New("in use by another process")

// OS is the operating system's file system.
var OS FS = osFS{}

type osFS struct{}

// Open opens name read-write.
func (osFS) Open(name string, create bool) (File, error) {
	f, err := openFile(name, os.O_RDWR, 0o600)
	if create && errors.Is(err, fs.ErrNotExist) {
		f, err = Create(name)
	}
	if err != nil {
		return nil, err
	}
	return &osFile{f: f}, nil
}

// Create creates a new file for reading and writing, and fails if it exists. The file gets the
// owner of its directory; see Inherit.
func Create(name string) (*os.File, error) {
	f, err := openFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	if err := Inherit(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

const (
	// filesWait is how long opening a file is retried while the process has too many open files. It
	// is long, because failing to open a file stops all acknowledgements.
	filesWait  = 10 * time.Second
	filesRetry = 5 * time.Millisecond
)

// openFile is like os.OpenFile, but retries for a while if too many files are open.
func openFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	for begun := time.Now(); ; time.Sleep(filesRetry) {
		f, err := os.OpenFile(name, flag, perm)
		if err == nil || !IsNoFiles(err) || time.Since(begun) >= filesWait {
			return f, err
		}
	}
}

func (osFS) Remove(name string) error { return os.Remove(name) }

// Rename is like os.Rename, but its error is a *fs.PathError for newname, not an *os.LinkError.
func (osFS) Rename(oldname, newname string) error {
	err := os.Rename(oldname, newname)
	if le, ok := errors.AsType[*os.LinkError](err); ok {
		return &fs.PathError{Op: "rename " + oldname + " to", Path: newname, Err: le.Err}
	}
	return err
}

// MkdirAll creates missing directories one by one and syncs the parent of each.
func (o osFS) MkdirAll(dir string) error {
	dir = filepath.Clean(dir)
	fi, err := os.Stat(dir)
	if err == nil {
		if !fi.IsDir() {
			return &fs.PathError{Op: "mkdir", Path: dir, Err: errNotDir}
		}
		return nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(dir)
	if parent != dir {
		if err := o.MkdirAll(parent); err != nil {
			return err
		}
	}
	if err := mkdir(dir); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return o.SyncDir(parent)
}

// Mkdir makes one directory, which gets the owner of its parent (see Inherit). It is durable after
// SyncDir of the parent.
func Mkdir(dir string) error { return mkdir(dir) }

func (osFS) List(dir string) ([]string, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	names, err := f.Readdirnames(-1)
	if err != nil {
		return nil, err
	}
	sort.Strings(names)
	return names, nil
}

func (osFS) Stat(name string) (fs.FileInfo, error) { return os.Stat(name) }

func (osFS) SyncDir(dir string) error { return syncDir(dir) }

func (osFS) Free(dir string) (int64, error) {
	n, _, err := space(dir)
	if err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return max(n-reservedSpace(dir), 0), nil
}

func (osFS) Lock(name string) (io.Closer, error) {
	if f, err := Create(name); err == nil {
		if err := f.Close(); err != nil {
			return nil, err
		}
	} // ignore an error of Create: either the file exists, or lock fails too
	return lock(name, os.O_RDWR|os.O_CREATE)
}

// LockRead locks an existing file without write access, as on a read-only file system.
func LockRead(name string) (io.Closer, error) { return lock(name, os.O_RDONLY) }

func lock(name string, flag int) (io.Closer, error) {
	f, err := os.OpenFile(name, flag, 0o600)
	if err != nil {
		return nil, err
	}
	if err := lockFile(f); err != nil {
		f.Close()
		return nil, &fs.PathError{Op: "lock", Path: name, Err: err}
	}
	return f, nil
}

// osFile wraps an *os.File. All its methods return *fs.PathError values.
type osFile struct {
	f     *os.File
	pages pages
}

func (f *osFile) ReadAt(p []byte, off int64) (int, error) { return f.f.ReadAt(p, off) }
func (f *osFile) Sync() error                             { return f.f.Sync() }

func (f *osFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.f.WriteAt(p, off)
	f.pages.changed()
	return n, err
}

func (f *osFile) WritePage(p []byte, off int64) error { return f.pages.write(f.f, p, off) }

func (f *osFile) Truncate(size int64) error {
	defer f.pages.changed()
	return f.f.Truncate(size)
}

func (f *osFile) Close() error {
	f.pages.close()
	return f.f.Close()
}

func (f *osFile) Size() (int64, error) {
	fi, err := f.f.Stat()
	if err != nil {
		return 0, err
	}
	return fi.Size(), nil
}

func (f *osFile) Datasync() error {
	if err := f.pages.sync(f.f); err != nil {
		return pathError("fdatasync", f.f, err)
	}
	return nil
}

func (f *osFile) Preallocate(size int64) error {
	defer f.pages.changed()
	if err := preallocate(f.f, size); err != nil {
		return pathError("fallocate", f.f, err)
	}
	return nil
}

func (f *osFile) InPlace() bool { return inPlace(f.f) }

// pathError wraps err unless it is a *fs.PathError already.
func pathError(op string, f *os.File, err error) error {
	if _, ok := errors.AsType[*fs.PathError](err); ok {
		return err
	}
	return &fs.PathError{Op: op, Path: f.Name(), Err: err}
}

// zeroFill extends f to at least size by writing zeros. It is for systems that cannot preallocate.
func zeroFill(f *os.File, size int64) error {
	fi, err := f.Stat()
	if err != nil {
		return err
	}
	zeros := make([]byte, min(max(size-fi.Size(), 0), 1<<20))
	for at := fi.Size(); at < size; {
		n, err := f.WriteAt(zeros[:min(int64(len(zeros)), size-at)], at)
		if err != nil {
			return err
		}
		at += int64(n)
	}
	return nil
}
