//go:build unix

package export

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"petiole/storage/metadb"
)

// The file of unsynced export states belongs to the store's owner, even if root once started the
// program. Otherwise the service could neither use it nor back it up.
func TestLazyFileBelongsToStore(t *testing.T) {
	const uid = 4711
	if os.Getuid() != 0 {
		t.Skip("only root can give files away")
	}
	dir := t.TempDir()
	db, err := metadb.Open(filepath.Join(dir, "meta.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	s := Meta(db).(meta)
	if err := errors.Join(os.Chown(dir, uid, uid), s.Put("a", []byte("1")), s.PutLazy("a", []byte("2")), s.Close()); err != nil {
		t.Fatal(err)
	}
	fi, err := os.Stat(filepath.Join(dir, LazyFileName))
	if err != nil {
		t.Fatal(err)
	}
	if st := fi.Sys().(*syscall.Stat_t); st.Uid != uid {
		t.Errorf("they belong to %d", st.Uid)
	}
}
