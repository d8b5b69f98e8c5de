package storagetool

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"petiole/internal/jetstream"
	"petiole/storage/metadb"
	"petiole/sync/auth"
	"petiole/sync/export"
)

// markMeta marks the streams and the export ledgers of an unpacked backup as restored.
func markMeta(store string, asOf time.Time) error {
	path := filepath.Join(store, "meta.db")
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	db, err := metadb.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(jetstream.MarkRestored(db, asOf), markLedgers(store, db), db.Close())
}

func markLedgers(store string, db *metadb.DB) error {
	lacks := func(name string) bool {
		_, err := os.Stat(filepath.Join(store, name))
		return errors.Is(err, os.ErrNotExist)
	}
	if lacks(auth.DeviceFile) && lacks(auth.SiteFile) {
		return nil // the store has never exported a stream
	}
	states := export.Meta(db)
	return errors.Join(export.MarkRestored(states), states.(io.Closer).Close())
}
