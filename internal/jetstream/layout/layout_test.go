package layout

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"petiole/storage"
	"petiole/storage/vfs"
)

// apartFS simulates a streams directory on another file system.
type apartFS struct {
	vfs.FS
	root string
}

func (f apartFS) Rename(from, to string) error {
	if filepath.Dir(filepath.Dir(to)) == f.root {
		return &fs.PathError{Op: "rename", Path: to, Err: syscall.EXDEV}
	}
	return f.FS.Rename(from, to)
}

func TestPutAside(t *testing.T) {
	for _, apart := range []bool{false, true} {
		d := Dir{FS: vfs.OS, Root: t.TempDir()}
		in := filepath.Join(d.Root, QuarantineDir)
		if apart {
			d.FS, in = apartFS{vfs.OS, d.Root}, filepath.Join(d.Streams(), QuarantineDir)
		}
		for range 2 { // quarantine twice within a second, so that both get the same timestamp in their names
			if err := os.MkdirAll(d.Stream(7), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := d.Write(d.StoreFile(7), []byte("messages")); err != nil {
				t.Fatal(err)
			}
			to, err := d.PutAside(d.Stream(7))
			if err != nil || filepath.Dir(to) != in {
				t.Fatalf("apart %t: it is at %q, %v", apart, to, err)
			}
			if b, err := os.ReadFile(filepath.Join(to, filepath.Base(d.StoreFile(7)))); string(b) != "messages" {
				t.Errorf("apart %t: there is %q, %v", apart, b, err)
			}
		}
		if got := d.GroupsAside(); !slices.Equal(got, []storage.GroupID{7, 7}) {
			t.Errorf("apart %t: put aside are %v", apart, got)
		}
	}
}

func TestNeverUsed(t *testing.T) {
	dir := t.TempDir()
	if !NeverUsed(dir) {
		t.Error("an empty directory was used")
	}
	if err := os.WriteFile(filepath.Join(dir, "parked.log"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if NeverUsed(dir) {
		t.Error("a directory with a file of ours was never used")
	}
}
