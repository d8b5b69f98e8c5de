package ingest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/ingest"
	"petiole/internal/fleet"
	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// A key-value bucket that an edge exports is a bucket at the hub too, under its own name or
// another, and works with the clients' key-value API.
func TestBucketArrivesAsBucket(t *testing.T) {
	for _, name := range []string{"cfg", "plant7"} {
		subtest(t, name, func(t *testing.T) {
			edge, h, js, hjs := pair(t, nil)
			ctx := context.Background()
			kv, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "cfg", History: 3})
			if err != nil {
				t.Fatal(err)
			}
			for _, v := range []string{"1", "2"} {
				if _, err := kv.PutString(ctx, "line.speed", v); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := kv.PutString(ctx, "gone", "x"); err != nil {
				t.Fatal(err)
			}
			l := startEdge(t, edge, h, transfer.Export{Stream: "KV_cfg", To: "KV_" + name})
			testwait.Until(t, "acknowledged", through(l, 3))
			at, err := hjs.KeyValue(ctx, name)
			if err != nil {
				t.Fatal(err)
			}
			if e, err := at.Get(ctx, "line.speed"); err != nil || string(e.Value()) != "2" {
				t.Errorf("get: %v, %v", e, err)
			}
			if list, err := at.History(ctx, "line.speed"); err != nil || len(list) != 2 || string(list[0].Value()) != "1" {
				t.Errorf("history: %v, %v", list, err)
			}
			if err := kv.Purge(ctx, "gone"); err != nil {
				t.Fatal(err)
			}
			testwait.Until(t, "acknowledged", through(l, 4))
			if _, err := at.Get(ctx, "gone"); !errors.Is(err, jetstream.ErrKeyNotFound) {
				t.Errorf("a purged key: %v", err)
			}
			if keys, err := at.Keys(ctx); err != nil || !slices.Equal(keys, []string{"line.speed"}) {
				t.Errorf("keys: %v, %v", keys, err)
			}
			var names []string
			for n := range hjs.KeyValueStoreNames(ctx).Name() {
				names = append(names, n)
			}
			if !slices.Equal(names, []string{name}) {
				t.Errorf("buckets: %v", names)
			}
			for _, history := range []uint8{10, 20} {
				if _, err := hjs.UpdateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: name, History: history}); err != nil {
					t.Errorf("an edit of the bucket: %v", err)
				}
			}
			if _, err := at.PutString(ctx, "line.speed", "3"); err == nil {
				t.Error("a client of the hub changes what the edge has said")
			}
		})
	}
}

func TestObjectStoreArrivesAsObjectStore(t *testing.T) {
	for _, name := range []string{"files", "plant7"} {
		subtest(t, name, func(t *testing.T) {
			edge, h, js, hjs := pair(t, nil)
			ctx := context.Background()
			store, err := js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "files"})
			if err != nil {
				t.Fatal(err)
			}
			content := bytes.Repeat([]byte("recipe "), 50_000) // large enough to be stored in several chunks
			if _, err := store.Put(ctx, jetstream.ObjectMeta{Name: "bread"}, bubble.Object("old")); err != nil {
				t.Fatal(err)
			}
			if _, err := store.Put(ctx, jetstream.ObjectMeta{Name: "bread"}, bubble.Object(content)); err != nil {
				t.Fatal(err)
			}
			l := startEdge(t, edge, h, transfer.Export{Stream: "OBJ_files", To: "OBJ_" + name})
			testwait.Until(t, "acknowledged", func() bool { x := l.Status().Exports[0]; return x.Last > 0 && x.Through == x.Last })
			at, err := hjs.ObjectStore(ctx, name)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := at.GetBytes(ctx, "bread"); err != nil || !bytes.Equal(got, content) {
				t.Errorf("%d bytes, want %d: %v", len(got), len(content), err)
			}
			if list, err := at.List(ctx); err != nil || len(list) != 1 || list[0].Name != "bread" {
				t.Errorf("list: %v, %v", list, err)
			}
		})
	}
}

// The hub converts a key-value bucket that an older version stored as an ordinary stream, and loses
// nothing. A bucket whose subjects contain another bucket's name stays unchanged.
func TestBucketOfBeforeIsAdopted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := startNode(t, t.TempDir())
		ctx := context.Background()
		const revisions = 100
		for _, name := range []string{"KV_cfg", "KV_other"} {
			if _, err := n.engine.EnsureStream(api.StreamConfig{Name: name, Replicas: 1, Metadata: map[string]string{engine.MetaIngest: "true"}}); err != nil {
				t.Fatal(err)
			}
			uid := exportdata.UID{9}
			id := &auth.Identity{EdgeID: "E", Streams: []string{"*"}}
			target, err := ingest.New(ingest.Options{Engine: n.engine}).Open(t.Context(), id, &frame.Offer{ID: 1, Stream: "KV_cfg", To: name, UID: uid})
			if err != nil {
				t.Fatal(err)
			}
			// New has already converted the empty stream into a key-value bucket. Undo that,
			// so that the stream looks as an older version left it.
			st, _ := n.engine.Stream(name)
			if err := st.Reconfigure(func(c *api.StreamConfig) { c.MaxMsgsPer, c.AllowRollup, c.AllowDirect = -1, false, false }); err != nil {
				t.Fatal(err)
			}
			var b frame.Builder
			b.Reset(1, 1, 1, 1, exportdata.Seed(uid, 1, 1))
			for i := range revisions {
				b.Msg(1, "$KV.cfg.k", nil, fmt.Append(nil, i))
			}
			take(t, target, &b)
		}
		ingest.New(ingest.Options{Engine: n.engine})
		js := connect(t, n)
		kv, err := js.KeyValue(ctx, "cfg")
		if err != nil {
			t.Fatal(err)
		}
		if e, err := kv.Get(ctx, "k"); err != nil || string(e.Value()) != "99" {
			t.Errorf("get: %v, %v", e, err)
		}
		if list, err := kv.History(ctx, "k"); err != nil || len(list) != revisions {
			t.Errorf("%d revisions, %v", len(list), err)
		}
		if _, err := js.KeyValue(ctx, "other"); !errors.Is(err, jetstream.ErrBadBucket) {
			t.Errorf("a bucket with another one's keys: %v", err)
		}
	})
}

// Two edges put objects of the same name into an exported object store. The edges' prefixes keep
// the two objects apart at the hub, also with links and deletions.
func TestObjectsGetThePrefix(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := t.Context()
		h := startHub(t, t.TempDir(), "127.0.0.1:0", nil)
		for _, shop := range []string{"north", "south"} {
			edge := startNode(t, t.TempDir())
			store, err := connect(t, edge).CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "files"})
			must(t, err)
			report, err := store.Put(ctx, jetstream.ObjectMeta{Name: "report.txt"}, bubble.Object(shop))
			must(t, err)
			_, err = store.AddLink(ctx, "latest", report)
			must(t, err)
			_, err = store.Put(ctx, jetstream.ObjectMeta{Name: "draft"}, bubble.Object(shop))
			must(t, err)
			l := startEdge(t, edge, h, transfer.Export{Stream: "OBJ_files", Prefix: shop})
			delivered := func() bool { x := l.Status().Exports[0]; return x.Last > 0 && x.Through == x.Last }
			testwait.Until(t, "acknowledged", delivered)
			if shop == "south" {
				must(t, store.Delete(ctx, "draft"))
				_, err = store.Put(ctx, jetstream.ObjectMeta{Name: "end"}, bubble.Object(shop)) // this put returns only when the deletion before it is durable
				must(t, err)
				testwait.Until(t, "acknowledged", delivered)
			}
		}
		at, err := connect(t, h.node).ObjectStore(ctx, "files")
		must(t, err)
		for name, want := range map[string]string{
			"north.report.txt": "north", "south.report.txt": "south", "north.latest": "north", "south.latest": "south", "north.draft": "north",
			"south.draft": "", "report.txt": "",
		} {
			if got, err := at.GetString(ctx, name); got != want || (err == nil) != (want != "") {
				t.Errorf("%s: %q, %v; want %q", name, got, err, want)
			}
		}
	})
}

// If an object store has another name at the hub, its links point to the hub's objects.
func TestLinksFollowARenamedStore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := t.Context()
		edge, h, js, _ := pair(t, nil)
		store, err := js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "files"})
		must(t, err)
		report, err := store.Put(ctx, jetstream.ObjectMeta{Name: "report.txt"}, bubble.Object("text"))
		must(t, err)
		_, err = store.AddLink(ctx, "latest", report)
		must(t, err)
		l := startEdge(t, edge, h, transfer.Export{Stream: "OBJ_files", To: "OBJ_plain"}, transfer.Export{Stream: "OBJ_files", To: "OBJ_all", Prefix: "north"})
		testwait.Until(t, "acknowledged", func() bool { x := l.Status().Exports; return x[0].Through == 3 && x[1].Through == 3 })
		for bucket, name := range map[string]string{"plain": "latest", "all": "north.latest"} {
			at, err := connect(t, h.node).ObjectStore(ctx, bucket)
			must(t, err)
			if got, err := at.GetString(ctx, name); got != "text" {
				t.Errorf("%s in %s: %q, %v", name, bucket, got, err)
			}
		}
	})
}

// A rollup of the whole stream supersedes only the messages on its own subject. The others are lost.
func TestRollupOfAllIsReported(t *testing.T) {
	for stream, cause := range map[string]fleet.Cause{"SALES": fleet.Deleted, "KV_cfg": fleet.StaleKeys} {
		subtest(t, stream, func(t *testing.T) {
			edge, h, js, _ := pair(t, nil)
			_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: stream, Subjects: []string{"$KV.cfg.>"}, AllowRollup: true, MaxMsgsPerSubject: 5})
			must(t, err)
			h.stop()
			l := startEdge(t, edge, h, transfer.Export{Stream: stream})
			time.Sleep(time.Second)
			for _, key := range []string{"a", "b", "total"} {
				_, err = js.Publish(t.Context(), "$KV.cfg."+key, nil)
				must(t, err)
			}
			_, err = js.PublishMsg(t.Context(), &nats.Msg{Subject: "$KV.cfg.total", Header: nats.Header{jetstream.MsgRollup: {jetstream.MsgRollupAll}}})
			must(t, err)
			if got := l.Status().Exports[0].Ledger; got.Lost[cause].Msgs != 2 || got.Superseded != 1 || got.Waiting != 1 {
				t.Errorf("%+v", got)
			}
		})
	}
}

// A key's deletion that never reaches the hub is reported. A value that a later one replaces is not.
func TestMissedDeletionIsReported(t *testing.T) {
	ctx := context.Background()
	for name, c := range map[string]struct {
		outage func(jetstream.KeyValue) error
		lost   uint64
	}{
		"the marker stays":   {func(kv jetstream.KeyValue) error { return kv.Purge(ctx, "a") }, 0},
		"the marker expires": {func(kv jetstream.KeyValue) error { return kv.Purge(ctx, "a", jetstream.PurgeTTL(2*time.Second)) }, 1},
		"the bucket is compacted": {func(kv jetstream.KeyValue) error {
			return errors.Join(kv.Delete(ctx, "a"), kv.PurgeDeletes(ctx, jetstream.DeleteMarkersOlderThan(-1)))
		}, 1},
	} {
		subtest(t, name, func(t *testing.T) {
			edge, h, js, _ := pair(t, nil)
			kv, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "cfg", LimitMarkerTTL: 2 * time.Second})
			if err != nil {
				t.Fatal(err)
			}
			put := func(key string) error { _, err := kv.PutString(ctx, key, "x"); return err }
			l := startEdge(t, edge, h, transfer.Export{Stream: "KV_cfg"})
			if err := put("a"); err != nil {
				t.Fatal(err)
			}
			testwait.Until(t, "acknowledged", through(l, 1))
			h.stop()
			if err := errors.Join(put("b"), put("b"), put("a"), c.outage(kv)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			if got := l.Status().Exports[0].Ledger; got.Lost[fleet.StaleKeys].Msgs != c.lost || got.Lost.Total().Msgs != c.lost || got.Superseded != 2 {
				t.Errorf("%+v", got)
			}
		})
	}
}
