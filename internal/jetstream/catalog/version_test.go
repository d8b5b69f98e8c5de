package catalog

import (
	"errors"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/storage/metadb"
)

// Programs without accounts refuse a database that has a value of version 2. The record of
// an account's stream has that version; a record of the global account does not.
func TestAccountsShutOutOlderPrograms(t *testing.T) {
	for account, want := range map[string]byte{"": 1, "A": 2} {
		path := filepath.Join(t.TempDir(), "meta.db")
		meta, err := metadb.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		book := NewBook()
		book.Put(&Record{Group: uint64(book.Allocate()), Account: account}, 1)
		_, err = book.Save(meta, func() error { return nil })
		if err := errors.Join(err, meta.Close()); err != nil {
			t.Fatal(err)
		}
		db, err := bbolt.Open(path, 0o600, nil)
		if err != nil {
			t.Fatal(err)
		}
		var newest byte
		err = db.View(func(tx *bbolt.Tx) error {
			return tx.ForEach(func(_ []byte, b *bbolt.Bucket) error {
				return b.ForEach(func(_, value []byte) error {
					newest = max(newest, value[0])
					return nil
				})
			})
		})
		if err := errors.Join(err, db.Close()); err != nil || newest != want {
			t.Errorf("account %q: version %d, want %d (%v)", account, newest, want, err)
		}
	}
}
