package catalog

import (
	"encoding/json"
	"fmt"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/metadb"
)

// KeyReplica is the key under which a stream's store saves its [ReplicaIdentity]. A replica's store
// has this key instead of the one for the stream's UID. So recovery from damage
// cannot mistake a replica for an unreplicated stream.
const KeyReplica = "replica"

// ReplicaIdentity identifies a replicated stream's store. It is the same on all nodes.
type ReplicaIdentity struct {
	UID     []byte `json:"uid"`
	Created int64  `json:"created"` // Unix nanoseconds
	// Steady is the offset between two of the stream's clocks: the one that times the duplicate
	// window, minus the one by which messages age.
	Steady time.Duration `json:"steady,omitempty"`
	// Rules is the version of the state machine's behaviour (see stream.Rules) by which all
	// replicas apply their entries.
	Rules uint8 `json:"rules"`
	// Move is the state of the stream's latest move to another cluster.
	Move command.MoveState `json:"move,omitzero"`
}

// Encode returns the value of KeyReplica.
func (m *ReplicaIdentity) Encode() []byte {
	b, _ := json.Marshal(m) // cannot fail: only bytes and numbers
	return b
}

// ReadReplicaIdentity returns a store's replica identity, or nil if it has none.
func ReadReplicaIdentity(store storage.Store) (m *ReplicaIdentity, err error) {
	err = store.KVs(KeyReplica, func(_ string, value []byte) error {
		m = new(ReplicaIdentity)
		if json.Unmarshal(value, m) != nil || len(m.UID) != 16 {
			return fmt.Errorf("%w: the replica's identity is unreadable", storage.ErrCorrupt)
		}
		return nil
	})
	return m, err
}

// InMemory reports whether the stream has no files. A replicated stream always has them.
func (r *Record) InMemory() bool { return r.Config.Storage == api.MemoryStorage && !r.Replicated }

// Replicated reports whether a group ID belongs to a replicated stream.
func (c *Catalog) Replicated(group uint64) bool {
	r, ok := c.Record(group)
	return ok && r.Replicated
}

// Allocate returns an unused group ID.
func (c *Catalog) Allocate() storage.GroupID {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.next++
	return storage.GroupID(c.next - 1)
}

// Scratch allocates a group ID for a temporary directory, such as that of an incoming snapshot. The
// next start removes the directory, unless Replace has made it a stream's directory and the catalog
// has been saved.
func (c *Catalog) Scratch(meta *metadb.DB) (storage.GroupID, error) {
	g := c.Allocate()
	return g, meta.Put(Bucket, metadb.KV{Key: deletedKey(uint64(g)), Value: []byte{}})
}

// Replace moves a stream from the group ID old to r.Group, which Scratch has allocated. One
// transaction saves the change, and the old files are removed afterwards.
func (c *Catalog) Replace(old uint64, files Files, r *Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.set(r) // first, so that OnRecord never sees the stream absent
	c.remove(old, files)
	c.dirty[r.Group], c.removed[r.Group] = struct{}{}, struct{}{}
}
