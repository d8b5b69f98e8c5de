package jetstream

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"petiole/internal/jetstream/api"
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
	Time time.Time                  `json:"time,omitzero"` // of the first start after it
	Last map[storage.GroupID]uint64 `json:"last"`          // each stream's last sequence in the backup
	// Steps is like [command.Lineage.Steps], for each stream that has origins.
	Steps map[storage.GroupID]map[string]uint64 `json:"steps,omitempty"`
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
	e.restores = append(e.restores[max(len(e.restores)+1-maxStoreRestores, 0):], storeRestore{rand.Uint64() | origin.StoreRestore, time.Now(), last, e.copySteps()})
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

// copySteps returns the value of storeRestore.Steps.
func (e *Engine) copySteps() map[storage.GroupID]map[string]uint64 {
	all := map[storage.GroupID]map[string]uint64{}
	for _, s := range e.streams.all() {
		s.replica.Lock()
		if steps := s.replica.Machine.Copies().Steps(); len(steps) > 0 && !s.Replicated() {
			all[s.replica.Group] = steps
		}
		s.replica.Unlock()
	}
	return all
}

// restoredSteps implements [service.Env.RestoredSteps].
func (e *Engine) restoredSteps(g storage.GroupID) map[string]uint64 {
	if len(e.restores) == 0 {
		return nil
	}
	return e.restores[len(e.restores)-1].Steps[g]
}

// justRestored reports whether the store was restored, and the unreplicated stream s has stored nothing since.
func (e *Engine) justRestored(s *Stream) bool {
	return len(e.restores) > 0 && !s.Replicated() && e.restores[len(e.restores)-1].Last[s.replica.Group] == s.State().Last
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
	s.replica.Lock()
	list := s.detachedCopiesLocked()
	s.replica.Unlock()
	for _, c := range list {
		if err := svc.Delivery.Put(c.cfg.Durable, c.cfg, c.created); err != nil {
			s.env.log.Warn("a copy may not notice the restore of its origin; restart the copy's server before you publish",
				"stream", s.replica.ID.String(), "consumer", c.cfg.Durable, "err", err)
		}
	}
}

// detachedCopiesLocked returns the configurations that detach the consumers of copies, and when each
// consumer was created.
func (s *Stream) detachedCopiesLocked() (list []detachedCopy) {
	for _, c := range s.replica.Consumers.All() {
		if cfg := c.Machine.Config(); isCopysOwn(cfg) && !isDetached(cfg) {
			cfg = cfg.Clone()
			cfg.DeliverSubject += detachedSuffix
			list = append(list, detachedCopy{cfg, c.Machine.Created()})
		}
	}
	return list
}

type detachedCopy struct {
	cfg     *api.ConsumerConfig
	created time.Time
}

// withStoreRestores returns the lineage of s with the restores of the store and the recoveries that s has
// been through, and its own identity for [requests.Identify], which each of them changes. They do not count
// for a mirror, whose sequences are its origin's.
func (s *Stream) withStoreRestores() (_ *command.Lineage, own string) {
	l, own := *s.replica.LatestLineage(), s.ownIdentity()
	if s.replica.Config().Mirror != nil {
		return &l, own
	}
	var list []command.Recovery
	for _, r := range s.env.restores {
		if last, ok := r.Last[s.replica.Group]; ok && !s.Replicated() { // a restored replica catches up, or is recovered
			list = append(list, command.Recovery{ID: r.ID, Last: last})
		}
	}
	for _, r := range append(list, l.Recoveries...) {
		if len(l.Restores) < command.MaxRestores {
			l.Restores = append(slices.Clip(l.Restores), command.Restore{Identity: l.ForNATS(own), Time: int64(r.ID), Last: r.Last})
			l.Identity, own = s.Identity(), api.ShortHash(fmt.Sprint(s.ownIdentity(), r.ID))
		}
	}
	return &l, own
}

// Histories returns the histories that restores of the whole store have given s, oldest first. Each has the
// identity that a backup of s records, and the last sequence that the next one has kept of it.
func (s *Stream) Histories() []command.Restore {
	l, own := s.withStoreRestores()
	return append(slices.Clone(l.Restores[len(s.replica.LatestLineage().Restores):]), command.Restore{Identity: l.ForNATS(own), Last: math.MaxUint64})
}

// RestoredAt returns when s or its store was last restored, or the zero time.
func (s *Stream) RestoredAt() (at time.Time) {
	if list := s.Lineage().Restores; len(list) > 0 {
		at = time.Unix(0, list[len(list)-1].Time)
	}
	for _, r := range s.env.restores {
		if _, ok := r.Last[s.replica.Group]; ok {
			at = r.Time
		}
	}
	return at
}
