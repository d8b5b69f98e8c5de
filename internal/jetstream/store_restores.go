package jetstream

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/metadb"
)

// After a restore of the whole store, each stream uses sequences again. Its mirrors and sources must
// learn from where. Timestamps cannot show that if the clock is behind, as it often is on new hardware.

const (
	restoresBucket   = "restores"
	keyRestored      = "restored" // exists from a restore until the next start, and has the time of the backup
	keyRestores      = "list"     // a []storeRestore in JSON, oldest first
	maxStoreRestores = 8
)

// storeRestore is one restore of the whole store.
type storeRestore struct {
	ID   uint64                     `json:"id"`
	Time time.Time                  `json:"time,omitzero"`  // of the first start after it
	AsOf time.Time                  `json:"as_of,omitzero"` // of the backup
	Last map[storage.GroupID]uint64 `json:"last"`           // each stream's last sequence in the backup
	// Steps is like [command.Lineage.Steps], for each stream that has origins.
	Steps map[storage.GroupID]map[string]uint64 `json:"steps,omitempty"`
	// Cold says that the backup was made after a clean stop.
	Cold bool `json:"cold,omitempty"`
	// Settled has the streams in which only the edges can cause repeats; see [Engine.settledStreams].
	Settled []storage.GroupID `json:"settled,omitempty"`
}

// MarkRestored records in the meta database of an unpacked backup that the store was restored. asOf is the
// time of the backup.
func MarkRestored(meta *metadb.DB, asOf time.Time) error {
	return meta.Put(restoresBucket, metadb.KV{Key: keyRestored, Value: []byte(asOf.Format(time.RFC3339))})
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
	mark, err := e.meta.Get(restoresBucket, keyRestored)
	if err != nil {
		return nil
	}
	asOf, _ := time.Parse(time.RFC3339, string(mark)) // versions before 0.8 leave the mark empty
	e.restores = append(e.restores[max(len(e.restores)+1-maxStoreRestores, 0):], storeRestore{
		ID:      rand.Uint64() | origin.StoreRestore,
		Time:    time.Now(),
		AsOf:    asOf,
		Last:    last,
		Steps:   e.copySteps(),
		Cold:    e.journal.WAL().WasClosed(),
		Settled: e.settledStreams(),
	})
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

// settledStreams returns the streams of exports that copy no others, and whose messages no consumer or MQTT session awaits.
// Their readers get nothing twice unless an edge sends messages again, and its offer shows that.
func (e *Engine) settledStreams() (list []storage.GroupID) {
	for id, s := range e.streams.all() {
		queue, hasQueue := e.StreamOf(id.Account, api.MQTTQueue)
		queued := hasQueue && queue.State().Msgs > 0
		if !queued && !s.Replicated() && s.settled() {
			list = append(list, s.replica.Group)
		}
	}
	return list
}

func (s *Stream) settled() bool {
	s.replica.Lock()
	defer s.replica.Unlock()
	if s.replica.Config().IsCopy() || !s.replica.Machine.LogsExports() {
		return false
	}
	last := s.replica.Store.State().Last
	for _, c := range s.replica.Consumers.All() {
		if !c.Machine.CaughtUp() && c.Machine.Finished() < last {
			return false
		}
	}
	return true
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

// HotRestoredAt is like [Engine.RestoredAt], but leaves out the backups that were made after a clean stop.
func (e *Engine) HotRestoredAt() time.Time {
	for _, r := range slices.Backward(e.restores) {
		if !r.Cold {
			return r.Time
		}
	}
	return time.Time{}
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

// Rollback is a restore of a stream's store, or a cluster's recovery of the stream from one replica.
type Rollback struct {
	ID   uint64    // is never 0
	Last uint64    // the last sequence that the stream still had
	AsOf time.Time // of the backup; zero for a recovery
}

// LatestRollback returns the latest rollback of s, or the zero value. A restored replica that catches up has none.
func (s *Stream) LatestRollback() Rollback {
	for _, r := range slices.Backward(s.env.restores) {
		if last, ok := r.Last[s.replica.Group]; ok && !s.Replicated() {
			return Rollback{ID: r.ID, Last: last, AsOf: r.AsOf}
		}
	}
	if list := s.replica.LatestLineage().Recoveries; len(list) > 0 {
		r := list[len(list)-1]
		return Rollback{ID: r.ID, Last: r.Last}
	}
	return Rollback{}
}

// WentBack returns when a restore has set the consumers of s back, if that was within the last day. A disk image
// leaves no trace, and the backup of a stopped program may be a move. The edges' offers speak for a settled stream.
func (e *Engine) WentBack(s *Stream) (at time.Time, ok bool) {
	at = s.RestoredAt()
	moved := at.Equal(e.RestoredAt()) && !at.Equal(e.HotRestoredAt())
	recent := time.Since(at).Abs() < 24*time.Hour
	return at, !moved && recent && !e.wasSettled(s, at)
}

// wasSettled reports whether the store's restore of that time has found s settled.
func (e *Engine) wasSettled(s *Stream, at time.Time) bool {
	return slices.ContainsFunc(e.restores, func(r storeRestore) bool {
		return r.Time.Equal(at) && slices.Contains(r.Settled, s.replica.Group)
	})
}
