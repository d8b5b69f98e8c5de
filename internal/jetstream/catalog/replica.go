package catalog

import (
	"encoding/json"
	"fmt"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/storage"
	"petiole/storage/metadb"
)

// KeyReplica is the key of a [ReplicaIdentity] in a store's keyed state. It replaces the key of the stream's
// UID, so no damage and no older version can take a replica for a local stream.
const KeyReplica = "replica"

// ReplicaIdentity identifies a replicated stream's store. It is the same on all nodes.
type ReplicaIdentity struct {
	UID     []byte `json:"uid"`
	Created int64  `json:"created"` // Unix nanoseconds
	// Steady is how far the clock of message ids is ahead of the age clock.
	Steady time.Duration `json:"steady,omitempty"`
	// Rules is the version of the rules by which the group applies its entries.
	Rules uint8 `json:"rules"`
}

// Encode returns the value of KeyReplica.
func (m *ReplicaIdentity) Encode() []byte {
	b, _ := json.Marshal(m) // octets and numbers
	return b
}

// ReadReplicaIdentity returns a store's mark, or nil if it has none.
func ReadReplicaIdentity(store storage.Store) (m *ReplicaIdentity, err error) {
	err = store.KVs(KeyReplica, func(_ string, value []byte) error {
		if m = new(ReplicaIdentity); json.Unmarshal(value, m) != nil || len(m.UID) != 16 {
			return fmt.Errorf("%w: the replica's identity is unreadable", storage.ErrCorrupt)
		}
		return nil
	})
	return m, err
}

// InMemory reports whether the stream has no files. A replicated stream always has them.
func (r *Record) InMemory() bool { return r.Config.Storage == api.MemoryStorage && !r.Replicated }

// Replicated reports whether a group is that of a replicated stream.
func (b *Catalog) Replicated(group uint64) bool {
	r, ok := b.Record(group)
	return ok && r.Replicated
}

// Allocate returns an unused group.
func (b *Catalog) Allocate() storage.GroupID {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.next++
	return storage.GroupID(b.next - 1)
}

// Scratch allocates a group whose directory the next start removes, unless Replace has been saved.
func (b *Catalog) Scratch(meta *metadb.DB) (storage.GroupID, error) {
	g := b.Allocate()
	return g, meta.Put(Bucket, metadb.KV{Key: deletedKey(uint64(g)), Value: []byte{}})
}

// Replace moves a stream from its old group to r's, which came from Scratch. One transaction saves
// the change, and the old files go after it.
func (b *Catalog) Replace(old uint64, files Files, r *Record) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.remove(old, files)
	b.records[r.Group] = r
	b.dirty[r.Group], b.removed[r.Group] = struct{}{}, struct{}{}
}
