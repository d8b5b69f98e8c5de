package export

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"petiole/storage/metadb"
)

// Unsynced writes (PutLazy) do not touch the database. The last one is valid after a restart,
// unless a power cut tore it or the database has a newer value.
func TestLazyWrites(t *testing.T) {
	dir := t.TempDir()
	db, err := metadb.Open(filepath.Join(dir, "meta.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	s := Meta(db)
	noted := func(key, value string) {
		t.Helper()
		if err := s.(LazyStore).PutLazy(key, []byte(value)); err != nil {
			t.Fatal(err)
		}
	}
	put := func(key, value string) {
		t.Helper()
		if err := s.Put(key, []byte(value)); err != nil {
			t.Fatal(err)
		}
	}
	want := func(key, value string) {
		t.Helper()
		if got, err := s.Get(key); err != nil || string(got) != value {
			t.Fatalf("%s is %q, %v, want %q", key, got, err, value)
		}
	}
	restart := func() {
		t.Helper()
		if err := s.(meta).Close(); err != nil {
			t.Fatal(err)
		}
		s = Meta(db)
	}
	contents := func(name string) []byte {
		t.Helper()
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return b
	}

	noted("a", "first") // the database has no value for this key yet, so the write goes to the database
	put("b", "first")
	before := contents("meta.db")
	for _, v := range []string{"second", "third, which is longer", "4th"} {
		noted("a", v)
		noted("b", v+" of b")
		want("a", v)
	}
	if !bytes.Equal(contents("meta.db"), before) {
		t.Error("a note changes the database")
	}
	if n := len(contents(LazyFileName)); n != 2*lazyPage {
		t.Errorf("the notes of two exports take %d bytes", n)
	}
	restart()
	want("a", "4th")
	want("b", "4th of b")

	put("a", "newer")
	want("a", "newer")
	restart()
	want("a", "newer")
	noted("a", "newest")
	restart()
	want("a", "newest")

	torn := contents(LazyFileName)
	torn[lazyHeader+3] ^= 1
	if err := os.WriteFile(filepath.Join(dir, LazyFileName), torn, 0o600); err != nil {
		t.Fatal(err)
	}
	restart()
	want("a", "newer")
	want("b", "4th of b")
	want("c", "")
}
