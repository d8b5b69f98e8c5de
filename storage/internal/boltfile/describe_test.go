package boltfile

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"petiole/storage"
)

// The error texts for a damaged file are written for an operator, and do not look like a panic of
// bbolt.
func TestDescribePanic(t *testing.T) {
	for _, c := range [][2]string{
		{"assertion failed: page 1: has unexpected type/flags: ffff", "page 1 has an invalid header"},
		{"panic: assertion failed: page 1: has unexpected type/flags: ffff", "page 1 has an invalid header"},
		{"assertion failed: Page expected to be: 5, but self identifies as 6", "page 5 has an invalid header"},
		{"assertion failed: the node is empty", "the node is empty"},
		{"runtime error: slice bounds out of range [:9] with capacity 5", "a page has a length that exceeds its size"},
		{"runtime error: invalid memory address or nil pointer dereference", "a page is beyond the end of the file, or cannot be read from the disk"},
		{"page 7: unreachable unfreed", "page 7: unreachable unfreed"},
	} {
		if got, want := describePanic(c[0]), storage.StructurePrefix+c[1]; got != want {
			t.Errorf("%q: got %q, want %q", c[0], got, want)
		}
	}
	path := filepath.Join(t.TempDir(), "file")
	for _, fn := range []func(){func() { panic("assertion failed: page 3: has unexpected type/flags: 0") }, func() {
		var b []byte
		_ = b[len(path)]
	}} {
		err := Guard(path, func() error { fn(); return nil })
		if err == nil || !strings.Contains(err.Error(), storage.StructurePrefix) || strings.Contains(err.Error(), "runtime error") || strings.Contains(err.Error(), "assertion") {
			t.Errorf("got %v", errors.Unwrap(err))
		}
	}
}
