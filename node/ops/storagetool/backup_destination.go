package storagetool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// checkDestination returns an error if a backup of the store in dir cannot go to the path to.
func checkDestination(dir, to string, o BackupOptions) error {
	if o.Output != nil {
		return checkOutside(dir, o.OutputFile)
	}
	if _, err := os.Lstat(to); err == nil {
		return fmt.Errorf("%w; choose another name, or move it away", ErrExists)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if parent := filepath.Dir(to); !isDir(parent) {
		return &noDirError{parent}
	}
	if rel, err := filepath.Rel(resolved(dir), resolved(filepath.Dir(to))); err == nil && filepath.IsLocal(rel) {
		return errors.New("it would be within the store itself")
	}
	return nil
}

// checkOutside returns an error if an open file lies in the store in dir. file may be nil.
func checkOutside(dir string, file fs.FileInfo) error {
	if file == nil || !file.Mode().IsRegular() {
		return nil
	}
	return filepath.Walk(resolved(dir), func(path string, fi fs.FileInfo, unreadable error) error {
		if unreadable == nil && os.SameFile(fi, file) { // a running program removes files meanwhile
			return fmt.Errorf("it would be within the store itself, as %s: redirect it to a file elsewhere", path)
		}
		return nil
	})
}

// noDirError says that the directory a backup is to go to does not exist;
// errors.Is(err, fs.ErrNotExist) holds.
type noDirError struct{ dir string }

func (e *noDirError) Error() string {
	return fmt.Sprintf("the directory %s does not exist; make it, or choose another place", e.dir)
}

func (e *noDirError) Unwrap() error { return fs.ErrNotExist }

// isDir reports whether dir may be a directory. An error other than "does not exist" counts as
// true.
func isDir(dir string) bool {
	_, err := os.Stat(dir)
	return !errors.Is(err, fs.ErrNotExist)
}

func abs(p string) string {
	if a, err := filepath.Abs(p); err == nil {
		p = a
	}
	return p
}

// resolved returns the absolute path of a directory, without symbolic links.
func resolved(dir string) string {
	if p, err := filepath.EvalSymlinks(abs(dir)); err == nil {
		return p
	}
	return abs(dir)
}
