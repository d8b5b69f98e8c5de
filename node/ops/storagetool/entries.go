package storagetool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"petiole/storage/msgstore"
)

// ErrNotFile says that a path in the store has the wrong file type.
var ErrNotFile = errors.New("nothing has been changed; move it away, and restore the file that it replaced from a backup if needed")

// CheckEntries checks the file types in the store directory dir before anything opens them. Opening
// a FIFO may block forever, and a device may never end. The error wraps ErrNotFile. Entries that
// cannot be inspected are left to the code that opens them.
func CheckEntries(dir string) error {
	for _, name := range []string{"LOCK", "meta.db", "ballast", "device.nk", "exports"} {
		if err := checkFile(filepath.Join(dir, name), true); err != nil {
			return err
		}
	}
	wal, streams := filepath.Join(dir, "wal"), filepath.Join(dir, "streams")
	for _, name := range []string{wal, streams} {
		if fi, err := os.Stat(name); err == nil && !fi.IsDir() {
			return notFile(name, "directory", fi.Mode())
		}
	}
	if err := checkFiles(wal, func(name string) bool {
		return strings.HasSuffix(name, ".wal") || strings.HasSuffix(name, ".spare")
	}); err != nil {
		return err
	}
	groups, _ := os.ReadDir(streams) // ignore the error here: opening the store reports it later
	for _, g := range groups {
		if g.Type().IsRegular() || g.Name() == "parked" {
			continue
		}
		if err := checkFiles(filepath.Join(streams, g.Name()), func(name string) bool {
			return slices.Contains([]string{msgstore.FileName, msgstore.HighWaterFile, "parked.log"}, name)
		}); err != nil {
			return err
		}
	}
	return nil
}

// checkFiles checks the file type of every entry in a directory. A subdirectory is accepted, unless
// ours reports that its name is that of one of the store's files.
func checkFiles(dir string, ours func(name string) bool) error {
	if fi, err := os.Stat(dir); err != nil || !fi.IsDir() {
		return nil
	}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.Type().IsRegular() {
			continue
		}
		if err := checkFile(filepath.Join(dir, e.Name()), ours(e.Name())); err != nil {
			return err
		}
	}
	return nil
}

// checkFile returns an error unless path is a regular file or links to one. Without strict, a
// directory is accepted too.
func checkFile(path string, strict bool) error {
	fi, err := os.Stat(path)
	if err != nil || fi.Mode().IsRegular() || fi.IsDir() && !strict {
		return nil
	}
	return notFile(path, "file", fi.Mode())
}

func notFile(path, want string, is fs.FileMode) error {
	kind := "something else"
	switch {
	case is.IsDir():
		kind = "a directory"
	case is.IsRegular():
		kind = "a file"
	case is&fs.ModeNamedPipe != 0:
		kind = "a FIFO"
	case is&fs.ModeSocket != 0:
		kind = "a socket"
	case is&fs.ModeDevice != 0:
		kind = "a device"
	}
	return fmt.Errorf("%s is %s where a %s of the store should be: %w", path, kind, want, ErrNotFile)
}
