package vfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// DraftSuffix ends the name of the file that [Replace] fills. A crash may leave that file behind.
const DraftSuffix = ".new"

// Replace atomically and durably creates or replaces a file with what write produces. After an error
// or a power cut the file has its old content or the new one. Calls for one name must not overlap.
func Replace(disk FS, name string, write func(File) error) error {
	f, err := disk.Open(name+DraftSuffix, true)
	if err != nil {
		return err
	}
	if err = f.Truncate(0); err == nil {
		err = write(f)
	}
	return draft{disk, f, name + DraftSuffix}.finish(err, name, disk.Rename)
}

// Content returns a function for [Replace] that writes b.
func Content(b []byte) func(File) error {
	return func(f File) error {
		_, err := f.WriteAt(b, 0)
		return err
	}
}

// WriteFile is [Replace] for a real file that several processes may write at once: each call has a
// draft of its own. The file has mode 0600.
func WriteFile(name string, content []byte) error { return writeFile(name, content, os.Rename) }

// WriteNewFile is WriteFile, but fails with [fs.ErrExist] if the file exists.
func WriteNewFile(name string, content []byte) error { return writeFile(name, content, linkNew) }

func writeFile(name string, content []byte, rename func(from, to string) error) error {
	f, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+"-*") // mode 0600
	if err != nil {
		return err
	}
	if err = Inherit(f); err == nil {
		_, err = f.Write(content)
	}
	return draft{OS, &osFile{f: f}, f.Name()}.finish(err, name, rename)
}

// draft is an open file that is to take another's place.
type draft struct {
	disk FS
	file File
	path string
}

// finish closes the draft, and durably gives it the name. err is the result of writing the draft.
// After an error, finish removes it instead.
func (d draft) finish(err error, name string, rename func(from, to string) error) error {
	if err == nil {
		err = d.file.Sync()
	}
	if closeErr := d.file.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = rename(d.path, name)
	}
	if err != nil {
		_ = d.disk.Remove(d.path) // only to free its space
		return err
	}
	return d.disk.SyncDir(filepath.Dir(name))
}

// linkNew renames a file, or fails with [fs.ErrExist] if the new name exists. On file systems
// without hard links the last writer wins.
func linkNew(from, name string) error {
	err := os.Link(from, name)
	if err == nil || errors.Is(err, fs.ErrExist) {
		return errors.Join(err, os.Remove(from))
	}
	return os.Rename(from, name)
}
