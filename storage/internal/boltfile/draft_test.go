package boltfile

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/storage/internal/boltpages"
)

func TestEmptyDatabaseMatchesBolt(t *testing.T) {
	const pageSize = 8192
	path := filepath.Join(t.TempDir(), "db")
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{PageSize: pageSize})
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	if want, err := os.ReadFile(path); err != nil || !bytes.Equal(boltpages.EmptyDatabase(pageSize), want) {
		t.Errorf("bbolt writes another empty database (%v)", err)
	}
}
