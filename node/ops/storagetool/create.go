package storagetool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"petiole/storage/vfs"
)

// realPath returns dir as an absolute path without symbolic links. A link to the store stays, and the store
// is created at its target.
func realPath(dir string) (string, error) {
	dir = abs(dir)
	real, err := filepath.EvalSymlinks(dir)
	if err == nil {
		return real, nil
	}
	if fi, lerr := os.Lstat(dir); lerr == nil && fi.Mode()&fs.ModeSymlink != 0 {
		return dir, fmt.Errorf("the link leads nowhere, make the directory first: %w", err)
	}
	return dir, nil
}

// createStore lets fill build a store in a temporary directory, and then moves it to dir. That must be a real
// path, and be empty or not exist. An error leaves dir unchanged.
func createStore(dir string, fill func(tmp string) error) error {
	entries, _ := os.ReadDir(dir) // addStore reports the error
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != vfs.LostFound }) {
		return fmt.Errorf("%w: %s is not empty, move it away first", ErrExists, dir)
	}
	return addStore(dir, fill)
}

// addStore is createStore for a directory that may have other files than a store's, which stay.
func addStore(dir string, fill func(tmp string) error) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	own := len(entries) > 0 || ownFileSystem(dir)
	exists := err == nil
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}
	tmp := dir + restoringMark + random()
	if own { // dir cannot be replaced, so build inside it
		tmp = filepath.Join(dir, filepath.Base(tmp))
	}
	owner := dir // the new files will belong to the user who owns this directory
	if !exists {
		owner = filepath.Dir(dir)
	}
	if err := makeFor(tmp, owner); err != nil {
		return err
	}
	switch err = fill(tmp); {
	case err != nil:
	case own:
		err = moveUp(tmp, dir)
	default:
		err = putInPlace(tmp, dir, exists)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(tmp))
	}
	return nil
}

// moveUp moves the contents of tmp into its parent dir, which cannot be
// replaced. The files by which Open recognizes a store move last, so that all other files are in
// place before dir looks like a store.
func moveUp(tmp, dir string) error {
	entries, err := os.ReadDir(tmp)
	if err != nil {
		return err
	}
	slices.SortStableFunc(entries, func(a, b fs.DirEntry) int { return storeOrder(a.Name()) - storeOrder(b.Name()) })
	for i, e := range entries {
		err := os.Rename(filepath.Join(tmp, e.Name()), filepath.Join(dir, e.Name()))
		if err == nil {
			continue
		}
		for _, e := range entries[:i] {
			err = errors.Join(err, os.Rename(filepath.Join(dir, e.Name()), filepath.Join(tmp, e.Name())))
		}
		return err
	}
	return errors.Join(os.Remove(tmp), vfs.OS.SyncDir(dir))
}

// storeOrder is the sort key for moving files into place. "wal" and "meta.db" come last, because
// Open recognizes a store by them.
func storeOrder(name string) int { return slices.Index([]string{"wal", "meta.db"}, name) }

// makeFor creates dir, and gives it to the user who owns the directory at the path owner.
func makeFor(dir, owner string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(vfs.InheritFrom(f, owner), f.Close())
}

// putInPlace moves the unpacked store in tmp to its final path, dir. If dir exists, it must be
// empty.
func putInPlace(tmp, dir string, exists bool) error {
	if exists {
		if fi, err := os.Stat(dir); err == nil {
			if err := os.Chmod(tmp, fi.Mode().Perm()); err != nil {
				return err
			}
		}
		if err := os.Remove(dir); err != nil {
			return fmt.Errorf("replace the empty directory (if a file system is mounted there, name a directory in it): %w", err)
		}
	}
	if err := os.Rename(tmp, dir); err != nil {
		return err
	}
	return vfs.OS.SyncDir(filepath.Dir(dir))
}
