package jetstream

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/metadb"
)

// After a restore of the whole store, each stream uses sequences again. Its mirrors and sources must
// learn from where. Timestamps cannot show that if the clock is behind, as it often is on new hardware.

const (
	restoresBucket   = "restores"
	keyRestored      = "restored" // exists from a restore until the next start
	keyRestores      = "list"     // a []storeRestore in JSON, oldest first
	maxStoreRestores = 8
)

// storeRestore is one restore of the whole store.
type storeRestore struct {
	ID   uint64                     `json:"id"`
	Last map[storage.GroupID]uint64 `json:"last"` // each stream's last sequence in the backup
}

// MarkRestored records in the meta database of an unpacked backup that the store was restored.
func MarkRestored(meta *metadb.DB) error {
	return meta.Put(restoresBucket, metadb.KV{Key: keyRestored, Value: []byte{}})
}

// openRestores loads the store's restores. At the first start after one, it adds that one. last has
// each stream's last sequence before this start.
func (e *Engine) openRestores(last map[storage.GroupID]uint64) error {
	value, err := e.meta.Get(restoresBucket, keyRestores)
	if err == nil {
		err = json.Unmarshal(value, &e.restores)
	}
	if err != nil && !errors.Is(err, storage.ErrNotFound) {
		e.log.Error("the list of restores is damaged; mirrors and sources notice them only by timestamps", "err", err)
	}
	if _, err := e.meta.Get(restoresBucket, keyRestored); err != nil {
		return nil
	}
	e.restores = append(e.restores[max(len(e.restores)+1-maxStoreRestores, 0):], storeRestore{rand.Uint64() | origin.StoreRestore, last})
	if value, err = json.Marshal(e.restores); err != nil {
		return err
	}
	err = e.space.With(func() error {
		return e.meta.Put(restoresBucket, metadb.KV{Key: keyRestores, Value: value}, metadb.KV{Key: keyRestored})
	})
	if errors.Is(err, storage.ErrCorrupt) || space.IsFull(err) {
		e.log.Error("the restore cannot be recorded; let the mirrors and sources of this server's streams connect before its next start", "err", err)
		return nil
	}
	if err != nil {
		return fmt.Errorf("recording the restore: %w", err)
	}
	return nil
}

// withStoreRestores returns l with the restores of the store that s has been through. They do not
// count for a mirror, whose sequences are its origin's, or for a replica, which catches up.
func (s *Stream) withStoreRestores(l *command.Lineage) *command.Lineage {
	if s.Replicated() || s.replica.Config().Mirror != nil {
		return l
	}
	all := slices.Clip(l.Restores)
	for _, r := range s.env.restores {
		if last, ok := r.Last[s.replica.Group]; ok && len(all) < command.MaxRestores {
			all = append(all, command.Restore{Time: int64(r.ID), Last: last})
		}
	}
	return &command.Lineage{Restores: all}
}
