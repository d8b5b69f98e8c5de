package storagetool

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"petiole/internal/config"
	"petiole/storage/vfs"
)

var errKilled = errors.New("killed")

// mortalDisk makes no change after the given number.
type mortalDisk struct {
	vfs.FS
	left int
}

func (d *mortalDisk) do(change func(string) error, name string) error {
	if d.left--; d.left < 0 {
		return errKilled
	}
	return change(name)
}

func (d *mortalDisk) MkdirAll(dir string) error { return d.do(d.FS.MkdirAll, dir) }
func (d *mortalDisk) SyncDir(dir string) error  { return d.do(d.FS.SyncDir, dir) }
func (d *mortalDisk) Remove(name string) error  { return d.do(d.FS.Remove, name) }

func (d *mortalDisk) Rename(from, to string) error {
	return d.do(func(from string) error { return d.FS.Rename(from, to) }, from)
}

// edgeStore returns a directory with all entries of a joined edge.
func edgeStore(t *testing.T) string {
	dir := t.TempDir()
	for _, name := range append([]string{config.LinkFile, "LOCK", "edge.conf"}, resetEntries...) {
		if name == "wal" || name == "streams" {
			must(0, os.Mkdir(filepath.Join(dir, name), 0o700))
		} else {
			must(0, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600))
		}
	}
	return dir
}

func entriesOf(dir string) int {
	return len(slices.DeleteFunc(slices.Clone(resetEntries), func(name string) bool { return !(&Store{dir: dir}).has(name) }))
}

// After a kill the store is whole, or new, or refused. The next reset completes the work.
func TestReset_KilledAtEachStage(t *testing.T) {
	for _, o := range []ResetOptions{{Force: true}, {Force: true, Delete: true}} {
		for stage, err := 0, errKilled; err != nil; stage++ {
			dir := edgeStore(t)
			if _, err = reset(&mortalDisk{vfs.OS, stage}, dir, o); err != nil && !errors.Is(err, errKilled) {
				t.Fatal(err)
			}
			if n := entriesOf(dir); n > 0 && n < len(resetEntries) && CheckReset(dir) == nil {
				t.Fatalf("stage %d: an edge may start with %d of its entries", stage, n)
			}
			must(Reset(dir, o))
			left := slices.DeleteFunc(must(vfs.OS.List(dir)), func(name string) bool { return name == "parked" && !o.Delete })
			if !slices.Equal(left, []string{"LOCK", "edge.conf", config.LinkFile}) {
				t.Fatalf("stage %d: the store has %v", stage, left)
			}
			aside := must(filepath.Glob(filepath.Join(dir, "parked", "*", config.LinkFile)))
			if !o.Delete && (len(aside) != 1 || entriesOf(filepath.Dir(aside[0])) != len(resetEntries)) {
				t.Fatalf("stage %d: the former store is not whole: %v", stage, aside)
			}
		}
	}
}

func TestReset_RefusesALinkedLog(t *testing.T) {
	dir := edgeStore(t)
	must(0, os.Remove(filepath.Join(dir, "wal")))
	if err := os.Symlink(t.TempDir(), filepath.Join(dir, "wal")); err != nil {
		t.Skipf("needs symbolic links: %v", err)
	}
	if _, err := Reset(dir, ResetOptions{Force: true, Delete: true}); !errors.Is(err, ErrNotReset) || entriesOf(dir) != len(resetEntries) {
		t.Errorf("%v, and %d entries are left", err, entriesOf(dir))
	}
}
