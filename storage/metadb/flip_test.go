package metadb

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"petiole/storage"
)

var everyBit = flag.Bool("everybit", false, "TestWalkedFileTakesWrites flips bits of all pages, not only of free lists and branches")

// At startup the database is salvaged only if Walk reports damage. So a file with a flipped bit
// that passes Walk must still accept writes and keep them.
func TestWalkedFileTakesWrites(t *testing.T) {
	const flagBranch, flagFreelist = 1, 16
	path := filepath.Join(t.TempDir(), "meta.db")
	db := openTest(t, path)
	db.db.NoSync = true
	page := db.db.Info().PageSize
	if err := errors.Join(rewrite(db, 'a'), db.Close()); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	refused := 0
	for bit := range 8 * len(whole) {
		at := bit / 8
		flags := whole[at-at%page+8]
		chosen := (flags == flagFreelist || flags == flagBranch) && at%page < 40 && bit%32 < 3
		if *everyBit {
			chosen = flags != 0 && at%page < 200
		}
		if !chosen {
			continue
		}
		damaged := bytes.Clone(whole)
		damaged[at] ^= 1 << (bit % 8)
		if err := errors.Join(os.Remove(path), os.WriteFile(path, damaged, 0o600)); err != nil {
			t.Fatal(err)
		}
		db, err := Open(path)
		if err == nil {
			db.db.NoSync = true
			_, _ = db.Get("large", "key2") // Get may fail on the damaged file, but must not hang
			if err = db.Walk(); err == nil {
				if err := rewrite(db, 'b'); err != nil {
					t.Errorf("page %d, bit %d: %v", at/page, bit%(8*page), err)
				}
			}
			db.Close()
		}
		if errors.Is(err, storage.ErrCorrupt) {
			refused++
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if refused == 0 {
		t.Error("no flip was noticed")
	}
}

// rewrite overwrites every value in two buckets, and reads the values back. One bucket is small
// enough to be stored inline, and the other has several pages.
func rewrite(db *DB, fill byte) error {
	entry := func(i int) (string, KV) {
		if i < 2 {
			return "small", KV{Key: fmt.Sprint("key", i), Value: []byte{fill}}
		}
		return "large", KV{Key: fmt.Sprint("key", i), Value: bytes.Repeat([]byte{fill}, 900)}
	}
	for i := range 10 {
		if err := db.Put(entry(i)); err != nil {
			return err
		}
	}
	for i := range 10 {
		bucket, kv := entry(i)
		if got, err := db.Get(bucket, kv.Key); err != nil || !bytes.Equal(got, kv.Value) {
			return fmt.Errorf("%s/%s reads as %.8q: %v", bucket, kv.Key, got, err)
		}
	}
	return nil
}
