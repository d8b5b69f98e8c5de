package replica

import (
	"slices"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/storage/memstore"
	"petiole/storage/msgstore"
	"petiole/storage/wal"
)

// open returns a replica without engine, log or broker.
func open(t *testing.T, retention api.RetentionPolicy, store storage.Store) *Replica {
	t.Helper()
	cfg, refused := requests.Normalize(&api.StreamConfig{Name: "Q", Subjects: []string{"q.*"}, Retention: retention, Storage: api.FileStorage})
	if refused != nil {
		t.Fatal(refused)
	}
	env := &Env{Catalog: catalog.New(), CatalogChanged: func() {}, SyncLog: func() error { return nil }, SweepSlice: 1024}
	r, err := Open(env, &catalog.Record{Account: "A", Name: "Q", Group: 2, UID: make([]byte, 16), Config: *cfg}, store, func(int, int64) {})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func apply(t *testing.T, r *Replica, cmd []byte) {
	t.Helper()
	r.Lock()
	defer r.Unlock()
	var res stream.Result
	if err := r.ApplyLocked(&wal.Record{LSN: r.applied + 1, Data: cmd}, &res); err != nil || res.Refused != nil {
		t.Fatal(err, res.Refused)
	}
}

func publish(subject string) []byte {
	return (&command.Publish{Time: 1, Subject: subject}).AppendTo(nil)
}

// frozenKeys is a store that remembers which keys of its key-value state the last checkpoint wrote.
type frozenKeys struct {
	storage.Store
	keys []string
}

func (s *frozenKeys) Freeze(_ storage.LSN, kvs []storage.KV) bool {
	s.keys = nil
	for _, kv := range kvs {
		if kv.Value != nil {
			s.keys = append(s.keys, kv.Key)
		}
	}
	return true
}

// The checkpoint after a repair writes the store's whole key-value state again.
func TestCheckpointAfterRepair(t *testing.T) {
	store := &frozenKeys{Store: memstore.New()}
	r := open(t, api.LimitsPolicy, store)
	for range 10 {
		apply(t, r, publish("q.a"))
	}
	apply(t, r, (&command.ConsumerCreate{Name: "C", Created: 1, Config: []byte(`{"durable_name":"C","ack_policy":"explicit"}`)}).Append(nil))
	r.addLost(storage.Span{First: 5, Last: 6}, time.Unix(1, 0))
	if err := r.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	had := store.keys
	store.keys = nil
	r.Repaired(&msgstore.RepairReport{}, time.Unix(2, 0))
	if err := r.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	for _, key := range append(had, "c/C", catalog.KeyAccount, stream.KeyConfig) {
		if !slices.Contains(store.keys, key) {
			t.Errorf("%q is not written again", key)
		}
	}
}

// damagedStore is a store whose Append always fails with storage.ErrCorrupt.
type damagedStore struct{ storage.Store }

func (damagedStore) Append(storage.Message) (uint64, error) { return 0, storage.ErrCorrupt }

// When a record fails to apply, a checkpoint may start before the stream goes offline. That
// checkpoint must not cover the failed record, because the repair has to apply the record again.
func TestNoCheckpointAfterFailedRecord(t *testing.T) {
	r := open(t, api.LimitsPolicy, damagedStore{memstore.New()})
	r.Lock()
	err := r.ApplyLocked(&wal.Record{LSN: 7, Data: publish("q.a")}, new(stream.Result))
	r.Unlock()
	if err == nil {
		t.Fatal("the record is applied")
	}
	if err := r.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	if saved, holds := r.Store.Applied(), r.Holds(); saved != 0 || holds != 7 {
		t.Errorf("the store has record %d and the log is held from %d, want 0 and 7", saved, holds)
	}
}

// Growth gives the right result even if max_bytes does not fit in a 32-bit int.
func TestGrowth(t *testing.T) {
	r := open(t, api.LimitsPolicy, memstore.New())
	for most, want := range map[int64]int{-1: 100, 60: 60, 3 << 30: 100, 4 << 30: 100} {
		r.cfg.Store(&api.StreamConfig{MaxBytes: most})
		if got := r.Growth(100); got != want {
			t.Errorf("max_bytes %d: the stream grows by %d, want %d", most, got, want)
		}
	}
}
