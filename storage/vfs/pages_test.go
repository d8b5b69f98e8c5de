package vfs_test

import (
	"bytes"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"petiole/storage/vfs"
)

// WritePage and WriteAt can be mixed on one file, at any offsets and with any syncs between them.
// Reads must always see the latest write.
func TestWritePage(t *testing.T) {
	const size = 5 << 20
	f, err := vfs.OS.Open(filepath.Join(t.TempDir(), "f"), true)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Preallocate(size); err != nil {
		t.Fatal(err)
	}
	want := make([]byte, size)
	rng := rand.New(rand.NewPCG(1, 2))
	page := int64(0)
	for i := range 2000 {
		if page += 4096 * rng.Int64N(3); rng.IntN(200) == 0 || page >= size {
			page = rng.Int64N(size) &^ 4095
		}
		at := rng.Int64N(4096)
		b := bytes.Repeat([]byte{byte(i)}, 1+rng.IntN(4096-int(at)))
		if rng.IntN(8) == 0 {
			_, err = f.WriteAt(b, page+at)
		} else {
			err = f.WritePage(b, page+at)
		}
		if err != nil {
			t.Fatal(err)
		}
		copy(want[page+at:], b)
		if rng.IntN(16) == 0 {
			if err := f.Datasync(); err != nil {
				t.Fatal(err)
			}
		}
	}
	got := make([]byte, size)
	if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the file has other contents than were written (%v)", err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}
