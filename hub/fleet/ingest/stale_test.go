package ingest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/sync/transfer"
)

// A key that goes without a marker stays at the hub, and is reported. Other removals are not.
func TestStaleKeysAreReported(t *testing.T) {
	type bucket struct {
		jetstream.KeyValue
		js     jetstream.JetStream
		stream jetstream.Stream
	}
	for name, c := range map[string]struct {
		ttl, markers time.Duration
		to           string
		remove       func(*testing.T, bucket) error
		stale        uint64
	}{
		"expired":           {ttl: 10 * time.Second, stale: 1},
		"expired, marked":   {ttl: 10 * time.Second, markers: time.Minute},
		"expired, archived": {ttl: 10 * time.Second, to: "PLANT"},
		"deleted, expired":  {ttl: 10 * time.Second, remove: func(t *testing.T, b bucket) error { return b.Delete(t.Context(), "a") }},
		"purged":            {stale: 2, remove: func(t *testing.T, b bucket) error { return b.stream.Purge(t.Context()) }},
		"a subject purged": {stale: 1, remove: func(t *testing.T, b bucket) error {
			return b.stream.Purge(t.Context(), jetstream.WithPurgeSubject("$KV.cfg.a"))
		}},
		"history purged": {remove: func(t *testing.T, b bucket) error {
			return b.stream.Purge(t.Context(), jetstream.WithPurgeSubject("$KV.cfg.a"), jetstream.WithPurgeKeep(1))
		}},
		"the bucket deleted": {stale: 2, remove: func(t *testing.T, b bucket) error { return b.js.DeleteKeyValue(t.Context(), "cfg") }},
		"compacted": {remove: func(t *testing.T, b bucket) error {
			err := b.Delete(t.Context(), "a")
			time.Sleep(time.Second)
			return errors.Join(err, b.PurgeDeletes(t.Context(), jetstream.DeleteMarkersOlderThan(-1)))
		}},
	} {
		subtest(t, name, func(t *testing.T) {
			ctx := t.Context()
			edge, h, js, hjs := pair(t, nil)
			kv, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "cfg", History: 2, TTL: c.ttl, LimitMarkerTTL: c.markers})
			must(t, err)
			s, err := js.Stream(ctx, "KV_cfg")
			must(t, err)
			for range 2 {
				_, err = kv.PutString(ctx, "a", "x")
				must(t, err)
			}
			l := startEdge(t, edge, h, transfer.Export{Stream: "KV_cfg", To: c.to})
			testwait.Until(t, "acknowledged", through(l, 2))
			if c.remove != nil {
				must(t, c.remove(t, bucket{kv, js, s}))
			}
			time.Sleep(20 * time.Second)
			if got := l.Status().Exports[0].Ledger; got.Stale.Msgs != c.stale || got.Recent(time.Now()) != (c.stale > 0) {
				t.Errorf("%+v", got)
			}
			if c.markers > 0 {
				at, err := hjs.KeyValue(ctx, "cfg")
				must(t, err)
				if _, err := at.Get(ctx, "a"); !errors.Is(err, jetstream.ErrKeyNotFound) {
					t.Errorf("the key at the hub: %v", err)
				}
			}
		})
	}
}

// The old name of a renamed object is stale at the hub. Replaced and deleted objects are not.
func TestRenamedObjectIsReported(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := t.Context()
		edge, h, js, _ := pair(t, nil)
		store, err := js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "files"})
		must(t, err)
		l := startEdge(t, edge, h, transfer.Export{Stream: "OBJ_files"})
		for _, name := range []string{"old", "old", "gone"} {
			_, err = store.Put(ctx, jetstream.ObjectMeta{Name: name}, bubble.Object(name))
			must(t, err)
			time.Sleep(time.Second)
		}
		must(t, store.Delete(ctx, "gone"))
		must(t, store.UpdateMeta(ctx, "old", jetstream.ObjectMeta{Name: "new"}))
		time.Sleep(5 * time.Second)
		if got := l.Status().Exports[0].Ledger; got.Stale.Msgs != 1 {
			t.Errorf("%+v", got)
		}
	})
}
