package registry

import (
	"errors"
	"log/slog"

	"petiole/storage"
	"petiole/storage/metadb"
)

// bucket is the meta database's bucket for the registry.
const bucket = "devices"

// Meta returns a Store on a meta database. It logs and skips damaged entries.
func Meta(db *metadb.DB, log *slog.Logger) Store { return meta{db, log} }

type meta struct {
	db  *metadb.DB
	log *slog.Logger
}

func (m meta) Load(fn func(Entry)) error {
	err := m.db.ForEachIntact(bucket, "", func(key string, value []byte) error {
		fn(Entry{key, value})
		return nil
	}, func(key string, err error) {
		m.log.Error("an entry about invited edges is damaged; if it is an edge's, invite it again", "entry", key, "err", err)
	})
	if errors.Is(err, storage.ErrCorrupt) { // damage is not fatal, so that the edges with readable entries are still admitted
		m.log.Error("some edges that were invited are not known any more; invite them again", "err", err)
		return nil
	}
	return err
}

func (m meta) Save(changes []Entry) error {
	kvs := make([]metadb.KV, len(changes))
	for i, c := range changes {
		kvs[i] = metadb.KV{Key: c.Key, Value: c.Value}
	}
	return m.db.Put(bucket, kvs...)
}
