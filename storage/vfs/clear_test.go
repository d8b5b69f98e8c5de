package vfs_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"petiole/storage/vfs"
)

func TestClear(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "f"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	const size = 200_000
	if _, err := f.Write(bytes.Repeat([]byte{'x'}, size)); err != nil {
		t.Fatal(err)
	}
	for _, written := range []bool{true, false} {
		if got, err := vfs.Clear(f, 1000, 150_000); err != nil || got != written {
			t.Fatalf("%v, %v", got, err)
		}
	}
	if _, err := vfs.Clear(f, size-10, size+1000); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(f.Name())
	want := bytes.Repeat([]byte{'x'}, size)
	clear(want[1000:150_000])
	clear(want[size-10:])
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}
