package vfs_test

import (
	"testing"

	"petiole/internal/testkit/simfs"
	"petiole/storage/vfs"
)

func TestFreeName(t *testing.T) {
	disk := simfs.New(1)
	seen := map[string]bool{}
	for range 5 { // the calls fall within the same few seconds, so their time-based names would collide
		name, err := vfs.FreeName(disk, "/file.damaged-")
		if err != nil {
			t.Fatal(err)
		}
		if seen[name] {
			t.Fatalf("%s is taken", name)
		}
		seen[name] = true
		f, err := disk.Open(name, true)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
