package catalog

import (
	"encoding/json"
	"fmt"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/storage"
	"petiole/storage/metadb"
)

// KeyReplica is the key of a [ReplicaIdentity] in a store's keyed state. It replaces the key of the
// stream's UID, so that a replica is never mistaken for a local stream, whether after damage or by
// an older version.
const KeyReplica = "replica"

// ReplicaIdentity identifies a replicated stream's store. It is the same on all nodes.
type ReplicaIdentity struct {
	UID     []byte `json:"uid"`
	Created int64  `json:"created"` // Unix nanoseconds
	// Steady is how far the clock of the duplicate window is ahead of the clock by which messages
	// age.
	Steady time.Duration `json:"steady,omitempty"`
	// Rules is the version of the replay rules by which the replicas apply their entries.
	Rules uint8 `json:"rules"`
}

// Encode returns the value of KeyReplica.
func (m *ReplicaIdentity) Encode() []byte {
	b, _ := json.Marshal(m) // cannot fail: only bytes and numbers
	return b
}

// ReadReplicaIdentity returns a store's replica identity, or nil if it has none.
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

// Replicated reports whether a group ID belongs to a replicated stream.
func (b *Catalog) Replicated(group uint64) bool {
	r, ok := b.Record(group)
	return ok && r.Replicated
}

// Allocate returns an unused group ID.
func (b *Catalog) Allocate() storage.GroupID {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.next++
	return storage.GroupID(b.next - 1)
}

// Scratch allocates a group ID for a temporary directory. The next start removes the directory,
// unless a Replace with that ID has been saved.
func (b *Catalog) Scratch(meta *metadb.DB) (storage.GroupID, error) {
	g := b.Allocate()
	return g, meta.Put(Bucket, metadb.KV{Key: deletedKey(uint64(g)), Value: []byte{}})
}

// Replace moves a stream from its old group ID to r's, which came from Scratch. One transaction
// saves the change, and the old files are removed afterwards.
func (b *Catalog) Replace(old uint64, files Files, r *Record) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.remove(old, files)
	b.records[r.Group] = r
	b.dirty[r.Group], b.removed[r.Group] = struct{}{}, struct{}{}
}
