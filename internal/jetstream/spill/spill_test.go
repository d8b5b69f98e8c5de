package spill

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"petiole/storage"
	"petiole/storage/wal"
)

// A spill file in an unknown format version is neither ignored nor removed.
func TestParkedLogOfAnotherVersion(t *testing.T) {
	path := filepath.Join(t.TempDir(), FileName)
	if err := os.WriteFile(path, append(Header(Version+1), "........................................"...), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := Scan(path, func(*wal.Record, uint32) error { return nil }, func(Gap) {})
	if !errors.Is(err, storage.ErrFormat) {
		t.Fatal(err)
	}
}
