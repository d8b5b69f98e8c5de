// Package vfs is the file system interface of Petiole's log. It has the few calls whose failure
// modes matter for durability, so that tests can run the same code on a simulated disk with power
// cuts and byte-level faults.
package vfs

import (
	"errors"
	"io"
	"io/fs"
	"strconv"
	"syscall"
	"time"
)

// FS is a file system. Names are slash-separated operating system paths.
// Errors are *fs.PathError values that name the operation and the path.
type FS interface {
	// Open opens name for reading and writing; with create it is created
	// (mode 0o600) if it does not exist. Creation is durable only after
	// SyncDir of the directory.
	Open(name string, create bool) (File, error)
	// Remove deletes a file; durable only after SyncDir.
	Remove(name string) error
	// Rename replaces newname; durable only after SyncDir.
	Rename(oldname, newname string) error
	// MkdirAll creates dir (mode 0o700) and its parents and syncs each parent.
	MkdirAll(dir string) error
	// List returns the names in dir, sorted.
	List(dir string) ([]string, error)
	// Stat describes name.
	Stat(name string) (fs.FileInfo, error)
	// SyncDir makes creations, renames and removals in dir durable.
	SyncDir(dir string) error
	// Free returns how many bytes this process may still write to the file
	// system that holds dir.
	Free(dir string) (int64, error)
	// Lock takes an exclusive advisory lock on name, and creates the file if needed. The lock ends
	// with the process. Lock fails at once if another process holds it.
	Lock(name string) (io.Closer, error)
}

// File is an open file.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// WritePage is like WriteAt, for bytes within one 4 KiB page. If the process is killed
	// meanwhile, the file has all of them or none. It is for a preallocated page that is rewritten
	// many times between syncs. Where the system allows, it does not update the file's times, which
	// the file system would have to journal every few seconds.
	WritePage(p []byte, off int64) error
	// Size returns the length in bytes.
	Size() (int64, error)
	// Truncate sets the length.
	Truncate(size int64) error
	// Sync is fsync: contents and all metadata.
	Sync() error
	// Datasync is fdatasync: contents and the length.
	Datasync() error
	// Preallocate reserves space for [0, size), so that later writes there neither fail on a full
	// disk nor change metadata. The length becomes at least size. Where the file system cannot
	// reserve space, zeros are written instead. After an IsNoSpace error the length may have
	// changed. On a copy-on-write file system, Preallocate disables copying for an empty file if it
	// can; see InPlace.
	Preallocate(size int64) error
	// InPlace reports whether overwriting existing data needs no new disk space. On copy-on-write
	// file systems such as btrfs, overwriting normally does need space. After a snapshot it needs
	// space even in a file whose copying is disabled.
	InPlace() bool
}

// FreeName returns an unused file name: base followed by the current Unix time in seconds. If that
// name exists, it counts the seconds up, so that no quarantined file is replaced.
func FreeName(f FS, base string) (string, error) {
	for at := time.Now().Unix(); ; at++ {
		name := base + strconv.FormatInt(at, 10)
		if _, err := f.Stat(name); errors.Is(err, fs.ErrNotExist) {
			return name, nil
		} else if err != nil {
			return "", err
		}
	}
}

// IsNoSpace reports whether err means that the file system, or the user's quota on it, is full.
func IsNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || isNoSpace(err)
}

// IsNoFiles reports whether err means that the process or the system has too many open files.
func IsNoFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// IsMediaError reports whether a read failed because that part of the disk is unreadable. Other
// parts may still be readable.
func IsMediaError(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG) || isMediaError(err)
}
