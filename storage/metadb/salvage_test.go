package metadb

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/storage"
)

// Damage to one bucket's pages does not affect readers of another bucket, and Walk finds it.
func TestWalk(t *testing.T) {
	path := filepath.Join(t.TempDir(), "meta.db")
	db := openTest(t, path)
	for _, bucket := range []string{"a", "b"} {
		for i := range 200 {
			if err := db.Put(bucket, KV{Key: fmt.Sprintf("%s%04d", bucket, i), Value: bytes.Repeat([]byte(bucket), 100)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := db.Walk(); err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for at := 2 * 4096; at < len(raw); at += 4096 { // every page that holds the bucket's entries
		if page := raw[at : at+4096]; bytes.Contains(page, []byte("b0100")) {
			page[8] = 0xff // corrupt the flags in the page header
		}
	}
	if err := os.WriteFile(path, raw, 0o600); err != nil {
		t.Fatal(err)
	}
	db = openTest(t, path)
	n := 0
	if err := db.ForEach("a", "", func(string, []byte) error { n++; return nil }); err != nil || n != 200 {
		t.Errorf("%d entries of the other bucket, %v", n, err)
	}
	if err := db.Walk(); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("walk: %v", err)
	}
}

// A wrong number of overflow pages in a page header does not affect readers, but the next write
// would corrupt the file. So Walk must report it.
func TestWalkOverflow(t *testing.T) {
	path := filepath.Join(t.TempDir(), "meta.db")
	db := openTest(t, path)
	for i := range 50 {
		if err := db.Put("b", KV{Key: fmt.Sprint(i % 7), Value: bytes.Repeat([]byte("x"), 100*i)}); err != nil {
			t.Fatal(err)
		}
	}
	if err := db.Walk(); err != nil { // the intact file must pass, although some of its pages do have overflow pages
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for at := 2 * 4096; at < len(raw); at += 4096 {
		if raw[at+8] == 2 { // a leaf page: corrupt its number of overflow pages
			raw[at+14] ^= 8
		}
	}
	if err := os.WriteFile(path, raw, 0o600); err != nil {
		t.Fatal(err)
	}
	db = openTest(t, path)
	if err := db.Walk(); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("walk: %v", err)
	}
}

// Truncating a file may cut off only free pages. Readers never notice that, but a write would, so
// Walk must report it.
func TestWalkTruncated(t *testing.T) {
	path := filepath.Join(t.TempDir(), "meta.db")
	db := openTest(t, path)
	for _, size := range []int{1, 1, 100_000, 1, 1, 1} {
		if err := db.Put("a", KV{Key: "k", Value: make([]byte, size)}); err != nil {
			t.Fatal(err)
		}
	}
	var size int64
	err := db.view("", func(tx *bbolt.Tx) error { size = tx.Size(); return nil })
	if err := errors.Join(err, db.Close(), os.Truncate(path, size-1)); err != nil {
		t.Fatal(err)
	}
	db = openTest(t, path)
	if err := db.Walk(); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("walk: %v, want damage", err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	if r, err := Salvage(path); err != nil || r.Kept != 1 {
		t.Errorf("salvage: %+v, %v, want the one entry", r, err)
	}
}

// A small bucket is stored inline in another page. If a flipped bit lowers the bucket's entry
// count, its last entries disappear, so Walk must report it.
func TestWalkFlippedCount(t *testing.T) {
	const element, countBeforeElements = 16, 6
	path := filepath.Join(t.TempDir(), "meta.db")
	db := openTest(t, path)
	if err := errors.Join(db.Put("a", KV{Key: "<key>", Value: []byte("v")}), db.Close()); err != nil {
		t.Fatal(err)
	}
	file, err := os.ReadFile(path)
	parts := bytes.Split(file, []byte("<key>"))
	for _, p := range parts[:len(parts)-1] {
		clear(p[len(p)-element-countBeforeElements:][:2])
	}
	if err := errors.Join(err, os.WriteFile(path, file, 0o600)); err != nil {
		t.Fatal(err)
	}
	if err := openTest(t, path).Walk(); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("walk: %v, want damage", err)
	}
}
