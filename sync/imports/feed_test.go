package imports

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
	"petiole/storage/memstore"
)

// next returns a watcher's next entry as "key=value@revision".
func next(w natsjs.KeyWatcher) string {
	select {
	case e := <-w.Updates():
		if e == nil {
			return "end"
		}
		return fmt.Sprintf("%s=%s@%d", e.Key(), e.Value(), e.Revision())
	case <-time.After(3 * time.Second):
		return "nothing"
	}
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// A client reads and watches a bucket with the hub's revisions and limits. Nothing expires while the
// link is down, not even across a restart.
func TestBucket(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		cfg := natsjs.KeyValueConfig{Bucket: "B", History: 2, TTL: time.Hour}
		hub := must(r.hub.js.CreateKeyValue(r.ctx, cfg))
		r.publish("$KV.B.shop.a=1", "$KV.B.other.a=2", "$KV.B.shop.a=3", "$KV.B.shop.a=4")
		r.imports("KV_B:shop.>")
		r.await(Building, "")
		if _, err := r.edge.js.KeyValue(r.ctx, "B"); !errors.Is(err, natsjs.ErrBucketNotFound) {
			t.Errorf("an unfilled bucket: %v", err)
		}
		r.connect()
		r.await(Current, "")
		kv := must(r.edge.js.KeyValue(r.ctx, "B"))
		equal(t, "history", len(must(kv.History(r.ctx, "shop.a"))), 2)
		equal(t, "listed bucket", <-r.edge.js.KeyValueStoreNames(r.ctx).Name(), "B")
		w := must(kv.WatchAll(r.ctx))
		must(hub.PutString(r.ctx, "shop.b", "5"))
		equal(t, "watched", next(w)+" "+next(w)+" "+next(w), "shop.a=4@4 end shop.b=5@5")
		check(w.Stop())

		cfg.History = 3
		must(r.hub.js.UpdateKeyValue(r.ctx, cfg))
		time.Sleep(time.Second)
		status := must(kv.Status(r.ctx))
		equal(t, "limits", fmt.Sprint(status.History(), status.TTL()), "3 1h0m0s")

		r.disconnect()
		time.Sleep(2 * time.Hour)
		r.killEdge()
		r.await(Offline, "not connected")
		equal(t, "offline value", string(must(must(r.edge.js.KeyValue(r.ctx, "B")).Get(r.ctx, "shop.a")).Value()), "4")
		r.connect()
		r.expect("KV_B", "")
	})
}

// The hub is restored from a backup, so the edge rebuilds its import. A watcher and a waiting pull
// request at the edge survive the rebuild. They get the hub's new messages, although these reuse
// earlier sequences.
func TestClientsFollowARestoredHub(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "B"}))
		r.importsUnprotected("KV_B")
		r.connect()
		r.publish("$KV.B.a=1")
		r.expect("KV_B", "1=1")
		backup := r.image(r.hub.dir)
		w := must(must(r.edge.js.KeyValue(r.ctx, "B")).WatchAll(r.ctx))
		pulled := make(chan string, 10)
		defer must(must(r.edge.js.CreateConsumer(r.ctx, "KV_B", natsjs.ConsumerConfig{Durable: "C"})).Consume(func(m natsjs.Msg) {
			pulled <- string(m.Data())
			check(m.Ack())
		})).Stop()
		r.publish("$KV.B.b=2", "$KV.B.c=3")
		equal(t, "watched", next(w)+" "+next(w)+" "+next(w)+" "+next(w), "a=1@1 end b=2@2 c=3@3")

		r.restoreHub(backup)
		r.publish("$KV.B.d=4")
		r.expect("KV_B", "1=1 2=4")
		equal(t, "watched after the restore", next(w), "d=4@2")
		time.Sleep(time.Minute)
		equal(t, "number of pulled messages", len(pulled), 4)
		check(w.Stop())
	})
}

// Rebuilds in quick succession do not silence a watcher's heartbeats. It would start again after the last
// revision that it has seen, and miss the restored bucket's next ones.
func TestWatcherOutlastsRebuilds(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "B"}))
		r.importsUnprotected("KV_B")
		r.connect()
		r.publish("$KV.B.a=1")
		r.expect("KV_B", "1=1")
		backup := r.image(r.hub.dir)
		w := must(must(r.edge.js.KeyValue(r.ctx, "B")).Watch(r.ctx, "b", natsjs.UpdatesOnly()))
		r.publish("$KV.B.a=2", "$KV.B.a=3", "$KV.B.b=4")
		equal(t, "watched", next(w), "b=4@4")
		for i := range 12 {
			r.restoreHub(backup)
			r.publish(fmt.Sprint("$KV.B.c=", i))
			r.expect("KV_B", fmt.Sprint("1=1 2=", i))
			time.Sleep(2 * time.Second)
		}
		r.publish("$KV.B.b=5")
		equal(t, "watched after the restores", next(w), "b=5@3")
		check(w.Stop())
	})
}

// An object is imported completely although the connection breaks five times. Only the batches in
// flight at each break are sent again.
func TestObjectThroughCuts(t *testing.T) {
	size := 3 << 20
	if *long {
		size = 50 << 20
	}
	simulate(t, func(t *testing.T, r *rig) {
		data := make([]byte, size)
		must(rand.NewChaCha8([32]byte{}).Read(data))
		must(must(r.hub.js.CreateObjectStore(r.ctx, natsjs.ObjectStoreConfig{Bucket: "F"})).PutBytes(r.ctx, "firmware", data))
		var cuts, through uint64
		r.stored = func(f *edgeFeed) {
			if f.batch.through < through {
				t.Errorf("the import went back from %d to %d", through, f.batch.through)
			}
			if through = f.batch.through; cuts < 5 && f.stream.State().Bytes > (cuts+1)*uint64(size)/8 {
				cuts++
				f.link.s.Cancel(errors.New("cut"))
				<-f.ctx.Done()
			}
		}
		r.imports("OBJ_F")
		r.connect()
		r.await(Current, "")
		r.disconnect()
		equal(t, "cuts", cuts, 5)
		if !bytes.Equal(must(must(r.edge.js.ObjectStore(r.ctx, "F")).GetBytes(r.ctx, "firmware")), data) {
			t.Error("the object differs")
		}
	})
}

// An edge that reconnects after an outage receives the changed messages, plus at most 1.5 bytes of
// overhead for each key in the stream. An idle import causes no traffic, even while the stream
// changes outside its filter.
func TestTraffic(t *testing.T) {
	keys, away := 10_000, time.Minute
	if *long {
		keys, away = 100_000, 24*time.Hour
	}
	simulate(t, func(t *testing.T, r *rig) {
		s := r.stream(natsjs.StreamConfig{MaxMsgsPerSubject: 1})
		random := rand.NewChaCha8([32]byte{})
		put := func(key int) int {
			subject, value := fmt.Sprint("s.in.", key), make([]byte, 32)
			must(random.Read(value))
			must(r.hub.js.PublishAsync(subject, value))
			if r.hub.js.PublishAsyncPending() >= 1000 {
				<-r.hub.js.PublishAsyncComplete()
			}
			return len(subject) + len(value)
		}
		for key := range keys {
			put(key)
		}
		<-r.hub.js.PublishAsyncComplete()
		r.imports("S:s.in.*")
		r.connect()
		r.await(Current, "")
		r.disconnect()

		changes := 0
		for key := 0; key < keys; key += 100 { // spread the changes evenly, so that every sequence range that edge and hub compare differs
			if changes += put(key); key%200 == 0 {
				check(s.DeleteMsg(r.ctx, uint64(key+50)))
			}
		}
		<-r.hub.js.PublishAsyncComplete()
		time.Sleep(away)
		r.connect()
		r.await(Current, "")
		extra := int(r.traffic()) - changes
		t.Logf("%d keys: %d bytes of changes, and %d more", keys, changes, extra)
		if extra > keys*3/2+10_000*min(100_000-keys, 1) { // allow 10,000 bytes for the handshake, except with -long, where it is negligible
			t.Errorf("%d bytes beyond the changes", extra)
		}
		equal(t, "messages", r.edgeFeeds.Status()[0].Messages, uint64(keys-keys/200))

		idle := func() uint64 {
			time.Sleep(time.Minute) // wait for the ping that follows the last frame, so that it is not counted as traffic
			before := r.traffic()
			for range 20 {
				r.publish("s.out=x")
				time.Sleep(time.Minute)
			}
			return r.traffic() - before
		}
		r.stored = func(*edgeFeed) { t.Error("an idle import got a batch") }
		with := idle()
		r.imports()
		if without := idle(); with > without {
			t.Errorf("an idle link carries %d bytes with the import, and %d without", with, without)
		}
	})
}

func TestRights(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1", "s.b=2")
		r.permit("S:s.a")
		r.imports("S")
		r.connect()
		r.await(Building, "may not read all")
		if st := r.hubFeeds.Status(); len(st) != 1 || !strings.Contains(st[0].Error, "may not read") {
			t.Errorf("the hub shows %+v", st)
		}
		r.imports("S:s.a")
		r.expect("S", "1=1")
		if st := r.hubFeeds.Status(); len(st) != 1 || st[0].Through != 2 || st[0].Lacks != 0 || !st[0].BehindSince.IsZero() {
			t.Errorf("the hub shows %+v", st)
		}
		r.permit()
		r.publish("s.a=3")
		r.await(Offline, "may not read s.a")
		r.expect("S", "1=1")
		r.permit("S")
		r.expect("S", "1=1 3=3")
		equal(t, "connections", r.edgeLink.Status().Connects, 1)
	})
}

// An edge that cannot read its plan keeps the imports that its own file does not list.
func TestUnknownPlanKeepsImports(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.imports("S")
		r.connect()
		r.expect("S", "1=1")
		r.edgeFeeds.Set(&plan.Settings{Imports: parseImports([]string{"OWN"}), PlanUnknown: true})
		r.expect("S", "1=1")
		r.imports("OWN")
		r.expect("S", "")
	})
}

// An import waits until the hub has the stream, and until no local stream has the same name or
// subjects. Clients cannot change the import, and it is deleted when it is removed from the
// settings.
func TestLifeOfAnImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "S"}))
		r.imports("S")
		r.connect()
		r.await(Waiting, "of its own")
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "LOCAL", Subjects: []string{"s.a"}}))
		check(r.edge.js.DeleteStream(r.ctx, "S"))
		r.await(Building, "has no stream")
		r.stream(natsjs.StreamConfig{Retention: natsjs.WorkQueuePolicy})
		r.await(Building, "work queue")
		check(r.hub.js.DeleteStream(r.ctx, "S"))
		r.stream(natsjs.StreamConfig{Storage: natsjs.MemoryStorage})
		r.publish("s.a=1", "s.b=2")
		r.await(Building, "same subjects")
		equal(t, "never current", r.edgeFeeds.Status()[0].CurrentAt.IsZero(), true)
		check(r.edge.js.DeleteStream(r.ctx, "LOCAL"))
		r.expect("S", "1=1 2=2")
		equal(t, "stream by subject", must(r.edge.js.StreamNameBySubject(r.ctx, "s.a")), "S")

		s := must(r.edge.js.Stream(r.ctx, "S"))
		_, updated := r.edge.js.UpdateStream(r.ctx, natsjs.StreamConfig{Name: "S"})
		for what, err := range map[string]error{
			"update": updated, "purge": s.Purge(r.ctx), "delete a message": s.DeleteMsg(r.ctx, 1), "delete": r.edge.js.DeleteStream(r.ctx, "S"),
		} {
			if err == nil {
				t.Errorf("a client may %s", what)
			}
		}
		if m := must(r.edge.nc.Request("$JS.API.STREAM.CREATE.X", []byte(`{"name":"X","petiole_import":{}}`), time.Second)); !bytes.Contains(m.Data, []byte(`"error"`)) {
			t.Errorf("a client may create an import: %s", m.Data)
		}

		check(r.hub.js.DeleteStream(r.ctx, "S"))
		r.await(Offline, "has no stream")
		r.expect("S", "1=1 2=2")
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=3")
		r.expect("S", "1=3")
		r.imports()
		time.Sleep(time.Second)
		equal(t, "streams", len(r.edge.engine.Streams()), 0)
		equal(t, "feeds", len(r.hubFeeds.Status()), 0)
	})
}

// A mirror and a source keep messages that the hub removes. After the hub is restored from a
// backup, the mirror stops, and the source continues from the last sequence that it shares with the
// hub.
func TestMirrorAndSource(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		s := r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		origin := natsjs.StreamSource{Name: "S", External: &natsjs.ExternalStream{APIPrefix: api.HubAPIPrefix}}
		late := origin
		late.OptStartSeq = 3
		mirror := must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "M", Mirror: &late}))
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "ALL", Sources: []*natsjs.StreamSource{&origin}}))
		r.connect()
		r.expect("ALL", "1=1")
		r.publish("s.a=2")
		backup := r.image(r.hub.dir)
		r.publish("s.a=3", "s.a=4")
		r.expect("M", "3=3 4=4")
		check(s.Purge(r.ctx))
		r.expect("ALL", "1=1 2=2 3=3 4=4")
		r.restoreHub(backup)
		r.publish("s.a=5", "s.a=6", "s.a=7")
		r.expect("ALL", "1=1 2=2 3=3 4=4 5=5 6=6 7=7")
		r.expect("M", "3=3 4=4")
		if m := must(r.edge.nc.Request("$JS.API.STREAM.INFO."+mirror.CachedInfo().Config.Name, nil, time.Second)); !bytes.Contains(m.Data, []byte("restored")) {
			t.Errorf("the mirror's info is %s", m.Data)
		}
	})
}

// An import that has lost a message is rebuilt from the hub.
func TestDamagedImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1", "s.a=2")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		r.disconnect()
		st, _ := r.edge.engine.Stream("S")
		check(st.View(func(store storage.Store, _ sync.Locker) error {
			_, err := store.Remove(1)
			return err
		}))
		r.connect()
		r.expect("S", "1=1 2=2")
	})
}

// Edges that request the same messages share one encoded batch, and only maxBuilders edges download
// a stream from its start at the same time.
func TestSharing(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		st, _ := r.hub.engine.Stream("S")
		s := r.hubFeeds.acquire(st)
		defer r.hubFeeds.release(s)
		q := &query{size: 100, isImport: true}
		first := must(s.read(r.ctx, q, true, 0))
		r.publish("s.a=2")
		equal(t, "the second edge's batch", must(s.read(r.ctx, q, true, 0)), first)
		equal(t, "messages for an edge that has seen a later state", must(s.read(r.ctx, q, true, first.version+1)).msgs, 2)

		began := time.Now()
		for i := range maxBuilders + 1 {
			_, end, err := s.takeTurn(r.ctx)
			check(err)
			t.Cleanup(end)
			equal(t, "wait", time.Since(began), time.Duration(i/maxBuilders)*turn)
		}
	})
}

func FuzzDecode(f *testing.F) {
	f.Add((&changes{through: 3, msgs: []command.CopyMsg{{Seq: 3, Floor: 1, Subject: "a", Data: []byte("x")}}}).append(nil))
	f.Add(appendTallies(nil, []rangeCount{{First: 1, Last: 9, count: 2, listed: true, seqs: []uint64{2, 9}}}))
	f.Add(mustJSON(&want{Stream: "S", Filters: []string{"a.>"}}))
	f.Add(mustJSON(&grant{Origin: "x", Epochs: []byte{1, 2, 3}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = decodeWant(b)
		_, _, _ = decodeGrant(b, nil)
		_ = decodeFailure(b)
		if c, err := decodeChanges(b); err == nil {
			equal(t, "changes", fmt.Sprint(must(decodeChanges(c.append(nil)))), fmt.Sprint(c))
		}
		if list, err := decodeTallies(b); err == nil {
			equal(t, "tallies", fmt.Sprint(must(decodeTallies(appendTallies(nil, list)))), fmt.Sprint(list))
		}
	})
}

// An import waits only for a stream that shares subjects with the hub's, and fetches nothing meanwhile.
func TestImportBesideOwnSubjects(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1", "s.b=2")
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "LOCAL", Subjects: []string{"pos.>", "s.b"}}))
		r.imports("S")
		r.connect()
		r.await(Building, "same subjects")
		hidden, _ := r.edgeFeeds.streams(accountOf(r.settings), "S")
		equal(t, "fetched", hidden.State().Msgs, 0)
		time.Sleep(10 * time.Minute)
		_, link, _ := r.edgeFeeds.state()
		link.mu.Lock()
		equal(t, "requests", link.lastID, 1)
		link.mu.Unlock()
		r.imports("S:*.a")
		r.expect("S", "1=1")
	})
}

// A source that has fallen back to a consumer uses the link once the hub's stream allows that.
func TestFeedIsChosenAgain(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{Retention: natsjs.InterestPolicy})
		r.connect()
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "C", Sources: []*natsjs.StreamSource{{Name: "S", Domain: "hub"}}}))
		time.Sleep(10 * time.Second)
		must(r.hub.js.UpdateStream(r.ctx, natsjs.StreamConfig{Name: "S", Subjects: []string{"s.>"}}))
		r.publish("s.a=1")
		r.expect("C", "1=1")
	})
}

func TestMirrorUsesANewRightAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.permit("OTHER")
		r.edgeFeeds.Set(&plan.Settings{HubAPI: true})
		r.connect()
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "C", Mirror: &natsjs.StreamSource{Name: "S", Domain: "hub"}}))
		time.Sleep(10 * time.Second)
		r.permit("S")
		time.Sleep(5 * time.Second)
		equal(t, "the mirror", listing(r.edge.messages("C")), "1=1")
	})
}

// A backup that has all messages of a filtered mirror does not stop it.
func TestFilteredMirrorOfARestoredHub(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.connect()
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "C", Mirror: &natsjs.StreamSource{Name: "S", FilterSubject: "s.a", Domain: "hub"}}))
		r.expect("C", "1=1")
		backup := r.image(r.hub.dir)
		r.publish("s.b=2", "s.b=3")
		r.disconnect()
		r.connect()
		time.Sleep(time.Minute)
		r.restoreHub(backup)
		r.publish("s.a=2")
		r.expect("C", "1=1 2=2")
	})
}

func TestCopyThatStartsAheadDoesNotFail(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "C", Mirror: &natsjs.StreamSource{Name: "S", OptStartSeq: 8, Domain: "hub"}}))
		time.Sleep(time.Minute)
		r.connect()
		time.Sleep(time.Minute)
		st, _ := r.edge.engine.Stream("C")
		equal(t, "error", st.Copies()[0].Error, nil)
	})
}

func TestBatchEndsWithAnAtomicOne(t *testing.T) {
	store := memstore.New()
	for _, id := range []string{"a", "a", "a", "b"} {
		must(store.Append(storage.Message{Subject: "s", Header: wire.AppendHeader(nil, "Nats-Batch-Id", id)}))
	}
	for most, want := range map[int]uint64{1: 1, maxBatch: 3} {
		equal(t, "last sequence", must(readChanges(store, new(sync.Mutex), &query{size: 1, most: most})).through, want)
	}
}

func TestCopyOfAnImportsConfigurationIsAMirror(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.importJobs()
		cfg := must(r.edge.js.Stream(r.ctx, "S")).CachedInfo().Config
		cfg.Name = "COPY"
		equal(t, "the mark", must(r.edge.js.CreateStream(r.ctx, cfg)).CachedInfo().Config.Metadata[api.MetaImport], "")
	})
}

func TestBackupOfAnImportIsAMirror(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.importJobs()
		var got api.SnapshotResponse
		must(0, json.Unmarshal(must(r.edge.js.Conn().Request("$JS.API.STREAM.SNAPSHOT.S", []byte(`{"deliver_subject":"to"}`), time.Minute)).Data, &got))
		equal(t, "the mark", got.Config.Metadata[api.MetaImport], "")
		equal(t, "the import's mark", must(r.edge.js.Stream(r.ctx, "S")).CachedInfo().Config.Metadata[api.MetaImport], "true")
	})
}

func TestGivenUpMessagesStayPending(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.importJobs()
		r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "S", MaxBytes: 100}}})
		r.expect("S", "")
		equal(t, "pending", r.edgeFeeds.Fleet()[0].Pending, 3)
	})
}

// A mirror on another server needs no message once it has deleted its consumer.
func TestImportForgetsADeletedReader(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.importJobs()
		must(r.fetch("C", 3, true))
		st, _ := r.edge.engine.Stream("S")
		for _, name := range []string{"A", "B"} {
			must(r.edge.nc.RequestWithContext(r.ctx, "$JS.API.CONSUMER.CREATE.S",
				[]byte(`{"stream_name":"S","config":{"name":"`+name+`","deliver_subject":"to","direct":true,"sourcing":true}}`)))
		}
		for i, name := range []string{"A", "B"} {
			must(r.edge.nc.RequestWithContext(r.ctx, "$JS.API.CONSUMER.DELETE.S."+name, nil))
			equal(t, "unprocessed", must(st.Import().Unprocessed()), uint64(3-3*i))
		}
	})
}

// An import reports a filter that no subject of the hub's stream can match.
func TestFilterOutsideTheStream(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		cfg := r.stream(natsjs.StreamConfig{}).CachedInfo().Config
		r.imports("S:shop.>")
		r.connect()
		r.await(Offline, "choose one within s.>")
		cfg.SubjectTransform = &natsjs.SubjectTransformConfig{Source: "s.>", Destination: "shop.>"}
		must(r.hub.js.UpdateStream(r.ctx, cfg))
		r.await(Current, "")
	})
}
