package boltfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/storage"
)

// An unreadable page is reported as damage. A truncated file simulates a failing disk, because both
// fault in the memory map.
func TestCheckOfUnreadablePages(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	db, err := Open(path, bbolt.Options{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for round := range 3 { // these writes give the file free pages, overflow pages and nested buckets
		if err := Update(db, func(tx *bbolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte("b"))
			for i := range 500 {
				err = errors.Join(err, b.Put(fmt.Appendf(nil, "key %d", i*(round+1)), make([]byte, i*20)))
			}
			_, cerr := b.CreateBucketIfNotExists([]byte("within"))
			return errors.Join(err, cerr)
		}); err != nil {
			t.Fatal(err)
		}
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	if db, err = OpenReadOnly(path, false); err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	Check(db, func(err error) { t.Errorf("of an intact file: %v", err) })
	if err := os.Truncate(path, 3*4096); err != nil {
		t.Fatal(err)
	}
	found := 0
	Check(db, func(err error) {
		found++
		if !errors.Is(err, storage.ErrCorrupt) || !strings.Contains(err.Error(), storage.StructurePrefix) {
			t.Errorf("finding: %v", err)
		}
	})
	if found == 0 {
		t.Error("nothing is found")
	}
}
