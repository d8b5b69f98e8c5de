package node

import (
	"errors"

	"petiole/storage"
	"petiole/storage/metadb"
)

// The meta database keeps the claims on names under this bucket and key.
const (
	namesBucket = "names"
	namesKey    = "claims"
)

// persistNames makes the claims on names outlast a restart. Without them the first edge to link gets
// a name, and a conflict is still reported. So a failure is only logged.
func (n *Node) persistNames() {
	db := n.Engine.Meta()
	doc, err := db.Get(namesBucket, namesKey)
	if errors.Is(err, storage.ErrNotFound) {
		err = nil
	}
	err = errors.Join(err, n.Names.Persist(doc, func(doc []byte) {
		if err := db.Put(namesBucket, metadb.KV{Key: namesKey, Value: doc}); err != nil {
			n.Log.Warn("cannot save which edge has which name; after a restart the first to link gets it", "err", err)
		}
	}))
	if err != nil {
		n.Log.Warn("cannot read which edge had which name; the first to link gets it", "err", err)
	}
}
