package storagetool

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"petiole/storage/metadb"
	"petiole/sync/auth"
	"petiole/sync/export"
)

// markLedgers marks the export ledgers (an edge's accounting of what it has exported) in an
// unpacked backup as restored.
func markLedgers(store string) error {
	path := filepath.Join(store, "meta.db")
	for _, needed := range []string{path, filepath.Join(store, auth.DeviceFile)} {
		if _, err := os.Stat(needed); errors.Is(err, os.ErrNotExist) {
			return nil // the store has never exported a stream, so it has no ledgers to mark
		}
	}
	db, err := metadb.Open(path)
	if err != nil {
		return err
	}
	states := export.Meta(db)
	return errors.Join(export.MarkRestored(states), states.(io.Closer).Close(), db.Close())
}
