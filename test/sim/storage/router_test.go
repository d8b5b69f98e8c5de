package storage

import (
	"io"
	"io/fs"
	"path/filepath"

	"petiole/internal/testkit/simfs"
	"petiole/storage/simbolt"
	"petiole/storage/vfs"
)

// router is the file system that the engine uses. It puts the log and the store's lock file on the
// in-memory disk. All other files are real, because bbolt maps them into memory.
type router struct {
	dir  string
	mem  *simfs.FS
	real vfs.FS
	bolt *simbolt.Disk
	// broken names a call that the file system deliberately gets wrong, to imitate a bug in the
	// engine. See TestBroken.
	broken string
}

func (r *router) of(name string) vfs.FS {
	rel, err := filepath.Rel(r.dir, name)
	if err == nil && (rel == "LOCK" || rel == "wal" || filepath.Dir(rel) == "wal") {
		return r.mem
	}
	return r.real
}

func (r *router) Open(name string, create bool) (vfs.File, error) {
	f, err := r.of(name).Open(name, create)
	if err == nil && filepath.Base(name) == "ballast" {
		f = sparseFile{f}
	}
	if err != nil || r.broken == "" {
		return f, err
	}
	return &brokenFile{f, r.broken}, nil
}
func (r *router) Remove(name string) error              { return r.of(name).Remove(name) }
func (r *router) List(dir string) ([]string, error)     { return r.of(dir).List(dir) }
func (r *router) Stat(name string) (fs.FileInfo, error) { return r.of(name).Stat(name) }
func (r *router) SyncDir(dir string) error {
	if r.broken == "nodirsync" {
		return nil
	}
	return r.of(dir).SyncDir(dir)
}

func (r *router) Lock(name string) (io.Closer, error) { return r.of(name).Lock(name) }

// Free reports less than the true free space. Otherwise the engine would spend most of the test's
// time creating its disk reserve, a large file on the real disk.
func (r *router) Free(string) (int64, error) {
	n, err := r.mem.Free(r.dir)
	return min(n, 64<<20), err
}

func (r *router) Rename(oldname, newname string) error {
	err := r.of(oldname).Rename(oldname, newname)
	if err == nil && r.of(oldname) == r.real {
		r.bolt.Moved(oldname, newname)
	}
	return err
}

func (r *router) MkdirAll(dir string) error {
	if dir == r.dir {
		if err := r.mem.MkdirAll(dir); err != nil {
			return err
		}
	}
	return r.of(dir).MkdirAll(dir)
}

// sparseFile is a file of which only the length matters.
type sparseFile struct{ vfs.File }

func (f sparseFile) Preallocate(size int64) error { return f.Truncate(size) }

// brokenFile is a file whose syncs misbehave.
type brokenFile struct {
	vfs.File
	broken string
}

func (f *brokenFile) Sync() error     { return f.sync(f.File.Sync) }
func (f *brokenFile) Datasync() error { return f.sync(f.File.Datasync) }

func (f *brokenFile) sync(sync func() error) error {
	switch f.broken {
	case "nofsync":
		return nil
	case "retryfsync":
		if err := sync(); err == nil {
			return nil
		}
	}
	return sync()
}
