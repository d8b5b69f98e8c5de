// Package layout defines the paths in a store directory, and quarantines files that may still hold
// wanted data.
package layout

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"petiole/internal/jetstream/catalog"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// QuarantineDir is the name of the directory for quarantined files. It is in the store directory,
// or in the streams directory if that is on another file system.
const QuarantineDir = "parked"

// Dir is a store directory.
type Dir struct {
	FS   vfs.FS
	Root string
}

// Meta returns the path of the meta database, and Log the directory of the log.
func (d Dir) Meta() string { return filepath.Join(d.Root, "meta.db") }
func (d Dir) Log() string  { return filepath.Join(d.Root, "wal") }

// Streams returns the parent of the streams' directories.
func (d Dir) Streams() string { return filepath.Join(d.Root, "streams") }

// Stream returns a stream's directory.
func (d Dir) Stream(g storage.GroupID) string {
	return filepath.Join(d.Streams(), catalog.GroupDir(g))
}

// StoreFile returns the path of a stream's message file.
func (d Dir) StoreFile(g storage.GroupID) string {
	return filepath.Join(d.Stream(g), msgstore.FileName)
}

// Orphans returns the quarantine directory for log records whose group ID g belongs to no known
// stream.
func (d Dir) Orphans(g storage.GroupID) string {
	return filepath.Join(d.Root, QuarantineDir, catalog.GroupDir(g))
}

// PutAside moves a file or directory of the store into QuarantineDir, and returns its new path.
func (d Dir) PutAside(path string) (string, error) {
	to, err := d.putInto(filepath.Join(d.Root, QuarantineDir), path)
	if errors.Is(err, syscall.EXDEV) { // the streams directory is on another file system
		return d.putInto(filepath.Join(d.Streams(), QuarantineDir), path)
	}
	return to, err
}

func (d Dir) putInto(parked, path string) (string, error) {
	if err := d.FS.MkdirAll(parked); err != nil {
		return "", err
	}
	to := filepath.Join(parked, filepath.Base(path)+"."+strconv.FormatInt(time.Now().Unix(), 10))
	for i := 1; ; i++ {
		if _, err := os.Lstat(to); errors.Is(err, fs.ErrNotExist) {
			break
		}
		to = fmt.Sprintf("%s.%d", to, i)
	}
	if err := d.FS.Rename(path, to); err != nil {
		return "", err
	}
	return to, errors.Join(d.FS.SyncDir(parked), d.FS.SyncDir(filepath.Dir(path)))
}

// GroupsAside returns the group IDs that have quarantined files or records, so that these IDs are
// not reused. It ignores unreadable directories, because the catalog and the log also record which
// IDs were used.
func (d Dir) GroupsAside() []storage.GroupID {
	var groups []storage.GroupID
	for _, dir := range []string{filepath.Join(d.Root, QuarantineDir), filepath.Join(d.Streams(), QuarantineDir)} {
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			name, _, _ := strings.Cut(e.Name(), ".")
			if g := catalog.ParseGroupDir(name); g != 0 {
				groups = append(groups, g)
			}
		}
	}
	return groups
}

// Quarantined returns the path, relative to Root, of a directory with quarantined files that may contain
// messages of the group g. It returns "" if there is none.
func (d Dir) Quarantined(g storage.GroupID) string {
	for _, place := range []struct{ dir, infix string }{
		{filepath.Join(d.Root, QuarantineDir), ""},
		{filepath.Join(d.Streams(), QuarantineDir), ""},
		{d.Stream(g), ".damaged-"},
		{d.Log(), ".damaged-"},
	} {
		entries, _ := os.ReadDir(place.dir) // most of them do not exist
		if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.Contains(e.Name(), place.infix) }) {
			rel, _ := filepath.Rel(d.Root, place.dir) // cannot fail for a path below Root
			return rel
		}
	}
	return ""
}

// Write writes a new file, durably.
func (d Dir) Write(path string, b []byte) error {
	f, err := d.FS.Open(path, true)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(b, 0); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close(), d.FS.SyncDir(filepath.Dir(path)))
}

// OnlyDraft reports whether a stream's directory is empty, or holds only a new file that was never
// synced. It changes nothing.
func OnlyDraft(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, msgstore.FileName))
	return errors.Is(err, fs.ErrNotExist) && NeverUsed(dir)
}

// NeverUsed reports whether a stream's directory has never had a checkpoint, so that removing it
// loses nothing.
func NeverUsed(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return false
	}
	// Ignore a file that was still being created, under its temporary name.
	entries = slices.DeleteFunc(entries, func(f fs.DirEntry) bool { return f.Name() == msgstore.FileName+".new" })
	// Also ignore the high-water mark file, which records the last checkpoint, if no checkpoint has
	// written to it.
	if _, err := msgstore.ReadHighWaterMark(dir); errors.Is(err, fs.ErrNotExist) {
		entries = slices.DeleteFunc(entries, func(f fs.DirEntry) bool { return f.Name() == msgstore.HighWaterFile })
	}
	for _, f := range entries {
		if f.Name() != msgstore.FileName && f.Name() != msgstore.HighWaterFile {
			return false // the directory has another file, such as an offline stream's spilled records
		}
	}
	if _, err := os.Stat(filepath.Join(dir, msgstore.FileName)); errors.Is(err, fs.ErrNotExist) {
		return len(entries) == 0
	}
	s, err := msgstore.Open(dir, msgstore.Options{Strict: true}) // open strictly, because a damaged store might otherwise look empty
	if err != nil {
		return false
	}
	empty := s.Applied() == 0 && s.State().Last == 0
	return s.Close() == nil && empty
}
