package replica

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// ErrReplicated reports that the catalog lists a stream as local, but its store belongs to a
// replica. Either a stop interrupted its conversion, or the meta database is an older copy.
var ErrReplicated = errors.New("the stream's files belong to a replicated stream; restart the server")

// restoreIdentity checks that the store and the catalog agree on whether the stream is replicated.
// A store that has no checkpoint yet has no replica identity either, and gets it with the first
// checkpoint.
func restoreIdentity(r *Replica, rec *catalog.Record) (err error) {
	if r.identity, err = catalog.ReadReplicaIdentity(r.Store); r.identity != nil {
		r.move.Store(&r.identity.Move)
	}
	switch {
	case err != nil:
		return err
	case r.identity != nil && !r.Replicated:
		return ErrReplicated
	case r.identity != nil && stream.Rules(r.identity.Rules) > stream.RulesCurrent:
		return fmt.Errorf("stream %q follows rules of version %d, and is %w", r.ID.Name, r.identity.Rules, storage.ErrFormat)
	case !r.Replicated || !r.env.Strict:
		return nil
	case r.identity == nil && r.applied > 0, r.identity != nil && !bytes.Equal(r.identity.UID, rec.UID):
		return fmt.Errorf("%w: the files of stream %q belong to another stream or are an older copy", storage.ErrCorrupt, r.ID.Name)
	case len(r.unreadable) > 0 || len(r.Machine.Unreadable()) > 0:
		return fmt.Errorf("%w: parts of the state of stream %q are unreadable", storage.ErrCorrupt, r.ID.Name)
	}
	return r.Damage()
}

// SetIdentity makes the next checkpoint write m as the replica identity, which marks the store as
// belonging to a replicated stream. If the replica already has an identity, it keeps that one.
func (r *Replica) SetIdentity(m *catalog.ReplicaIdentity) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m.Rules = uint8(stream.RulesSecond) // start with version 2 of the replay rules; the first leader upgrades them
	r.identity = cmp.Or(r.identity, m)
	r.markAllDirty()
}

// savedRules returns the version of the replay rules by which a replicated stream applies the
// records after its checkpoint.
func (r *Replica) savedRules() stream.Rules {
	if r.identity == nil {
		return stream.RulesSecond
	}
	return max(stream.Rules(r.identity.Rules), stream.RulesSecond)
}

// saveRules copies the version of the replay rules from the state machine to the replica identity,
// in which checkpoints save it.
func (r *Replica) saveRules() {
	if r.identity != nil {
		mark := *r.identity
		mark.Rules = uint8(r.Machine.Rules())
		r.identity = &mark
	}
}

// withIdentity changes a checkpoint's entries, kvs, for a replicated stream. If they write the
// stream's UID, it makes them delete that key and write the replica identity m instead.
func withIdentity(kvs []storage.KV, m *catalog.ReplicaIdentity) []storage.KV {
	i := slices.IndexFunc(kvs, func(kv storage.KV) bool { return kv.Key == stream.KeyUID })
	if i < 0 {
		return kvs
	}
	kvs[i].Value = nil
	return append(kvs, storage.KV{Key: catalog.KeyReplica, Value: m.Encode()})
}

// Damage returns the first damage found in the replica's file if Env.Strict is set, and otherwise
// nil. It takes no lock.
func (r *Replica) Damage() error {
	if !r.env.Strict || r.File() == nil {
		return nil
	}
	return r.File().Damage()
}

// ShipMemory writes a snapshot of a stopped memory stream to w. Call SetIdentity first.
func ShipMemory(ctx context.Context, w io.Writer, r *Replica, index storage.LSN) error {
	r.mu.Lock()
	kvs, _ := r.changes()
	r.mu.Unlock()
	return msgstore.ShipFrom(ctx, w, r.Store, index, kvs)
}

// Keep prepares a memory stream's consumers for the stream's conversion to a replicated one. It
// marks the state of a consumer as written to the log if a replicated stream would write it there.
// These consumers then survive the conversion.
func (cs *Consumers) Keep() error {
	for _, c := range cs.byName {
		if !c.logged && consumer.Kept(c.Machine.Config(), cs.m.Config(), true) {
			if err := cs.load(c, c.Machine.Snapshot()); err != nil {
				return err
			}
		}
	}
	return nil
}
