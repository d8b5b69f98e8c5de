package jetstream

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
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
	Time time.Time                  `json:"time,omitzero"` // of the first start after it
	Last map[storage.GroupID]uint64 `json:"last"`          // each stream's last sequence in the backup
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
	e.restores = append(e.restores[max(len(e.restores)+1-maxStoreRestores, 0):], storeRestore{rand.Uint64() | origin.StoreRestore, time.Now(), last})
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

// storeRestored implements [service.Env.StoreRestored].
func (e *Engine) storeRestored(g storage.GroupID) (last uint64, restored bool) {
	if len(e.restores) == 0 {
		return 0, false
	}
	return e.restores[len(e.restores)-1].Last[g], true
}

// RestoredAt returns when the store was last restored, or the zero time.
func (e *Engine) RestoredAt() time.Time {
	if len(e.restores) == 0 {
		return time.Time{}
	}
	return e.restores[len(e.restores)-1].Time
}

// detachedSuffix ends a deliver subject to which no copy subscribes.
const detachedSuffix = "_restored"

// isCopysOwn reports whether cfg is the durable consumer that a mirror or a source has asked for.
func isCopysOwn(cfg *api.ConsumerConfig) bool { return cfg.Sourcing && cfg.Durable != "" }

func isDetached(cfg *api.ConsumerConfig) bool {
	return isCopysOwn(cfg) && strings.HasSuffix(cfg.DeliverSubject, detachedSuffix)
}

// detachCopies makes the mirrors and sources of a restored stream ask for their durable consumers again.
// Only the response tells them of the restore. Until then, nats-server would take new messages for
// repeats, and acknowledge them.
func (s *Stream) detachCopies() {
	svc := s.serving()
	if svc == nil {
		return
	}
	var list []*consumer.Machine
	s.replica.Lock()
	for _, c := range s.replica.Consumers.All() {
		if cfg := c.Machine.Config(); isCopysOwn(cfg) && !isDetached(cfg) {
			list = append(list, c.Machine.Clone())
		}
	}
	s.replica.Unlock()
	for _, m := range list {
		cfg := m.Config().Clone()
		cfg.DeliverSubject += detachedSuffix
		if err := svc.Delivery.Put(cfg.Durable, cfg, m.Created()); err != nil {
			s.env.log.Warn("a copy may not notice the restore of its origin; restart the copy's server before you publish",
				"stream", s.replica.ID.String(), "consumer", cfg.Durable, "err", err)
		}
	}
}

// withStoreRestores returns the lineage of s with the restores of the store that s has been through, and
// its own identity for [requests.Identify], which each of them changes. They do not count for a mirror,
// whose sequences are its origin's, or for a replica, which catches up.
func (s *Stream) withStoreRestores() (_ *command.Lineage, own string) {
	l, own := *s.replica.Lineage, s.ownIdentity()
	if s.Replicated() || s.replica.Config().Mirror != nil {
		return &l, own
	}
	for _, r := range s.env.restores {
		if last, ok := r.Last[s.replica.Group]; ok && len(l.Restores) < command.MaxRestores {
			l.Restores = append(slices.Clip(l.Restores), command.Restore{Identity: l.ForNATS(own), Time: int64(r.ID), Last: last})
			l.Identity, own = s.Identity(), api.ShortHash(fmt.Sprint(s.ownIdentity(), r.ID))
		}
	}
	return &l, own
}
