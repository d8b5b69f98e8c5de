package imports

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// withoutEpochs makes the image of a hub with one stream look like that of an earlier version, and returns it.
func (r *rig) withoutEpochs(image string) string {
	r.startServer("hub", image, 0).stop() // checkpoints the log
	store := must(msgstore.Open(filepath.Dir(must(filepath.Glob(filepath.Join(image, "streams", "*", "msgs.db")))[0]), msgstore.Options{}))
	store.Freeze(store.Applied(), []storage.KV{{Key: stream.PrefixEpochs}})
	check(store.Checkpoint())
	check(store.KVs(stream.PrefixEpochs, func(key string, _ []byte) error { return fmt.Errorf("the image still has %q", key) }))
	check(store.Close())
	return image
}

// A source and a mirror of an import continue through its rebuilds, like a consumer. So does a source
// of the hub's stream, although the hub's backup has no epochs.
func TestCopiesContinueThroughRebuilds(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1", "s.a=2")
		backup := r.withoutEpochs(r.image(r.hub.dir))
		r.imports("S:s.a")
		r.connect()
		r.await(Current, "")
		atHub := &natsjs.StreamSource{Name: "S", External: &natsjs.ExternalStream{APIPrefix: api.HubAPIPrefix}}
		for _, cfg := range []natsjs.StreamConfig{
			{Name: "WORK", Sources: []*natsjs.StreamSource{{Name: "S"}}},
			{Name: "COPY", Mirror: &natsjs.StreamSource{Name: "S"}},
			{Name: "FAR", Sources: []*natsjs.StreamSource{atHub}},
			{Name: "FARCOPY", Mirror: atHub},
		} {
			must(r.edge.js.CreateStream(r.ctx, cfg))
		}
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
		all := func(want, delivered string) {
			t.Helper()
			for _, name := range []string{"S", "WORK", "COPY", "FAR", "FARCOPY"} {
				r.expect(name, want)
			}
			equal(t, "delivered", fmt.Sprint(must(r.fetch("C", 9, true))), delivered)
		}
		restart := func() {
			r.await(Current, "")
			r.disconnect()
			r.killEdge()
			r.connect()
		}
		all("1=1 2=2", "[1 2]")

		r.imports("S")
		restart()
		r.restoreHub(backup)
		r.publish("s.b=3")
		all("1=1 2=2 3=3", "[3]")
		restart()
		r.publish("s.b=4")
		all("1=1 2=2 3=3 4=4", "[4]")

		// Now the mirrors have messages that the hub lacks.
		r.restoreHub(backup)
		time.Sleep(time.Second)
		r.publish("s.b=5")
		r.expect("S", "1=1 2=2 3=5")
		r.expect("WORK", "1=1 2=2 3=3 4=4 5=5")
		r.expect("FAR", "1=1 2=2 3=3 4=4 5=5")
		r.expect("COPY", "1=1 2=2 3=3 4=4")
		equal(t, "lost", r.edgeFeeds.Status()[0].Lost, 0)
	})
}

// The messages that a restored hub lacks, and that a consumer has not finished, are reported for a day.
func TestUnprocessedMessagesAreReported(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		backup := r.image(r.hub.dir)
		r.publish("s.a=2", "s.a=3", "s.other=4", "s.a=5")
		r.awaitEqual("S")
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C", FilterSubject: "s.a"}))
		must(r.fetch("C", 2, true))
		must(r.fetch("C", 1, false))
		r.restoreHub(backup)
		r.expect("S", "1=1")
		r.disconnect()
		r.killEdge()
		if im := r.edgeFeeds.Fleet()[0]; im.Lost != 2 || !strings.Contains(im.Problem(), "without 2 of the messages") {
			t.Errorf("the import is %+v", im)
		}
		time.Sleep(lossShown)
		equal(t, "lost a day later", r.edgeFeeds.Status()[0].Lost, 0)
	})
}

// An import without readers counts what a restore takes, also from a stream that was created after the
// backup. It does not count what a deletion takes.
func TestRestoreOverARecreatedStream(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		backup := r.image(r.hub.dir)
		time.Sleep(time.Second)
		check(r.hub.js.DeleteStream(r.ctx, "S"))
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=x", "s.a=y")
		r.expect("S", "1=x 2=y")
		equal(t, "lost with the deletion", r.edgeFeeds.Status()[0].Lost, 0)
		r.restoreHub(backup)
		r.expect("S", "1=1")
		equal(t, "lost with the restore", r.edgeFeeds.Status()[0].Lost, 2)
	})
}

// A slow worker's acknowledgement does not finish the message that has its sequence after a rebuild.
func TestLateAckSparesTheNewMessage(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		backup := r.image(r.hub.dir)
		r.publish("s.a=old")
		r.imports("S")
		r.connect()
		r.awaitEqual("S")
		c := must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C", AckWait: time.Hour}))
		must(r.fetch("C", 1, true))
		old := must(c.Next())
		r.restoreHub(backup)
		time.Sleep(time.Second)
		r.publish("s.a=new")
		r.expect("S", "1=1 2=new")
		current := must(c.Next())
		check(old.Ack())
		equal(t, "pending after the late acknowledgement", must(c.Info(r.ctx)).NumAckPending, 1)
		check(current.DoubleAck(r.ctx))
		equal(t, "pending after the right one", must(c.Info(r.ctx)).NumAckPending, 0)
	})
}

// The unprocessed messages of a removed import are reported, until the hub has known of them for a day.
func TestRemovalReportsUnprocessedMessages(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1", "s.a=2", "s.a=3")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
		must(r.fetch("C", 1, true))
		r.disconnect()
		r.imports()
		time.Sleep(2 * lossShown)
		r.killEdge()
		r.connect()
		time.Sleep(time.Minute)
		r.disconnect()
		r.killEdge()
		if list := r.edgeFeeds.Fleet(); len(list) != 1 || list[0].State() != "removed" || !strings.Contains(list[0].Problem(), "with 2 messages") {
			t.Errorf("the imports are %+v", list)
		}
		time.Sleep(lossShown)
		equal(t, "imports a day later", len(r.edgeFeeds.Fleet()), 0)
	})
}

// A rebuild reports what a full source has not stored, and what a new filter takes from a consumer.
func TestRebuildReportsWhatReadersLack(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1", "s.a=2", "s.a=3", "s.b=4")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		backup := r.image(r.hub.dir)
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{
			Name: "WORK", Sources: []*natsjs.StreamSource{{Name: "S"}}, Retention: natsjs.WorkQueuePolicy, MaxMsgs: 4, Discard: natsjs.DiscardNew,
		}))
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
		must(r.fetch("C", 1, true))
		must(r.edge.js.UpdateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C", FilterSubjects: []string{"s.a", "s.b"}}))
		r.publish("s.c=5", "s.c=6", "s.c=7")
		r.awaitEqual("S")
		r.expect("WORK", "1=1 2=2 3=3 4=4")
		r.restoreHub(backup)
		r.expect("S", "1=1 2=2 3=3 4=4")
		equal(t, "lost to the source", r.edgeFeeds.Status()[0].Lost, 3)
		r.imports("S:s.b")
		r.expect("S", "4=4")
		equal(t, "lost with those of the consumer", r.edgeFeeds.Status()[0].Lost, 5)
	})
}

// A consumer and a source repeat nothing when a restore brings back a history that the import had left.
func TestHistoryReturns(t *testing.T) {
	recreate := func(r *rig, _ string) {
		check(r.hub.js.DeleteStream(r.ctx, "S"))
		r.stream(natsjs.StreamConfig{})
		r.expect("S", "")
	}
	for name, c := range map[string]struct {
		noEpochs bool
		detour   func(r *rig, early string)
		work     string // what the source copies on the detour
	}{
		"created empty":  {detour: recreate},
		"without epochs": {detour: recreate, noEpochs: true},
		"created twice, with a job": {work: "x ", detour: func(r *rig, early string) {
			recreate(r, early)
			r.publish("s.a=x")
			r.expect("S", "1=x")
			equal(r.t, "delivered on the detour", fmt.Sprint(must(r.fetch("C", 9, true))), "[1]")
			time.Sleep(time.Minute)
			recreate(r, early)
		}},
		"an older backup first": {detour: func(r *rig, early string) {
			r.restoreHub(early)
			r.expect("S", "1=1")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				r.stream(natsjs.StreamConfig{})
				r.publish("s.a=1")
				r.imports("S")
				if !c.noEpochs {
					r.connect()
					r.await(Current, "")
				}
				early := r.image(r.hub.dir)
				r.publish("s.a=2", "s.a=3", "s.a=4")
				backup := r.image(r.hub.dir)
				r.publish("s.a=5")
				if c.noEpochs {
					r.withoutEpochs(backup)
					r.connect()
				}
				r.awaitEqual("S")
				must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "WORK", Sources: []*natsjs.StreamSource{{Name: "S"}}}))
				must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C", AckWait: time.Hour}))
				must(r.fetch("C", 2, true))
				must(r.fetch("C", 1, false))
				must(r.fetch("C", 2, true))
				r.expect("WORK", "1=1 2=2 3=3 4=4 5=5")

				c.detour(r, early)
				time.Sleep(time.Minute)
				r.disconnect()
				r.killEdge()
				r.connect()
				r.restoreHub(backup)
				r.publish("s.a=6")
				r.expect("S", "1=1 2=2 3=3 4=4 5=6")
				time.Sleep(time.Minute)
				equal(t, "delivered", fmt.Sprint(must(r.fetch("C", 9, true))), "[3 5]")
				var work []string
				for _, m := range r.edge.messages("WORK") {
					work = append(work, string(m.Data))
				}
				equal(t, "copied", strings.Join(work, " "), "1 2 3 4 5 "+c.work+"6")
			})
		})
	}
}

// A history that returns without room for all of it is not repeated when the rest arrives.
func TestHistoryReturnsWithoutRoom(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		early := r.image(r.hub.dir)
		r.fill("s.%d", 2, 40)
		backup := r.image(r.hub.dir)
		r.awaitEqual("S")
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
		must(r.fetch("C", 40, true))

		r.restoreHub(early)
		large := strings.Repeat("x", 12_000)
		r.publish("s.a="+large, "s.a="+large)
		r.awaitEqual("S")
		must(r.fetch("C", 2, true))
		r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "S", MaxBytes: 21_000}}})
		r.await(Building, api.ImportGaveUp)

		r.restoreHub(backup)
		r.publish("s.a=41")
		time.Sleep(10 * time.Minute)
		r.imports("S")
		r.awaitEqual("S")
		equal(t, "delivered", fmt.Sprint(must(r.fetch("C", 99, true))), "[41]")
	})
}

// An acknowledgement is not confirmed while its message's history is away, because the message returns with that.
func TestLateAckOfAHistoryThatReturns(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		early := r.image(r.hub.dir)
		r.publish("s.a=old")
		backup := r.image(r.hub.dir)
		r.awaitEqual("S")
		c := must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C", AckWait: time.Hour}))
		must(r.fetch("C", 1, true))
		old := must(c.Next())

		r.restoreHub(early)
		time.Sleep(time.Second)
		r.publish("s.a=new")
		r.expect("S", "1=1 2=new")
		current := must(c.Next())
		check(must(r.hub.js.Stream(r.ctx, "S")).DeleteMsg(r.ctx, 2))
		r.expect("S", "1=1")
		check(current.DoubleAck(r.ctx))
		ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
		defer cancel()
		if old.DoubleAck(ctx) == nil {
			t.Error("the late acknowledgement is confirmed")
		}

		r.restoreHub(backup)
		r.expect("S", "1=1 2=old")
		equal(t, "delivered", fmt.Sprint(must(r.fetch("C", 9, true))), "[2]")
	})
}

// A full source stores no message of a history that the import has left, and so gets each once when it returns.
func TestHistoryReturnsToAFullSource(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1", "s.a=2", "s.a=3")
		r.imports("S")
		r.connect()
		r.awaitEqual("S")
		backup := r.image(r.hub.dir)
		work := natsjs.StreamConfig{Name: "WORK", Sources: []*natsjs.StreamSource{{Name: "S"}}, MaxMsgs: 1, Discard: natsjs.DiscardNew}
		must(r.edge.js.CreateStream(r.ctx, work))
		r.expect("WORK", "1=1")
		check(r.hub.js.DeleteStream(r.ctx, "S"))
		r.stream(natsjs.StreamConfig{})
		r.expect("S", "")
		work.MaxMsgs = 9
		must(r.edge.js.UpdateStream(r.ctx, work))
		time.Sleep(time.Minute)
		r.restoreHub(backup)
		r.publish("s.a=4")
		r.expect("WORK", "1=1 2=2 3=3 4=4")
	})
}

// A source has passed purged sequences. It gets the messages that a restored hub stores under them,
// although the hub still has the source's newest message. A mirror cannot store them, and says so.
func TestRestoreReusesPurgedSequences(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "WORK", Sources: []*natsjs.StreamSource{{Name: "S"}}}))
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "COPY", Mirror: &natsjs.StreamSource{Name: "S"}}))
		r.expect("WORK", "1=1")
		r.expect("COPY", "1=1")
		backup := r.image(r.hub.dir)
		r.disconnect()
		r.publish("s.a=2", "s.a=3")
		check(must(r.hub.js.Stream(r.ctx, "S")).Purge(r.ctx))
		r.connect()
		r.expect("S", "")
		r.disconnect()
		r.killEdge() // the new consumers begin after the purged sequences
		r.connect()
		time.Sleep(time.Minute)
		r.restoreHub(backup)
		r.publish("s.a=new")
		r.expect("WORK", "1=1 2=new")
		time.Sleep(time.Minute)
		st, _ := r.edge.engine.StreamOf(accounts.Global, "COPY")
		equal(t, "the mirror's state", st.Copies()[0].Position.Stop, command.StopRestored)
	})
}

// The jobs of a consumer without a durable name count too, and so do those of an import that is removed.
func TestLossOfANamedConsumer(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		backup := r.image(r.hub.dir)
		r.publish("s.a=2", "s.a=3")
		r.awaitEqual("S")
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Name: "till", InactiveThreshold: time.Hour}))
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "audit"}))
		must(r.fetch("audit", 3, true))
		r.restoreHub(backup)
		r.expect("S", "1=1")
		equal(t, "lost", r.edgeFeeds.Status()[0].Lost, 2)
		r.imports()
		r.expect("S", "")
		equal(t, "logged", strings.Contains(r.log.String(), `publish them again" at=edge stream=S messages=1`), true)
	})
}

// A source on another server may lack what a restore removes, although the edge's own readers are done.
func TestRebuildReportsForAnAbsentSource(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		backup := r.image(r.hub.dir)
		must(r.edge.nc.Request("$JS.API.CONSUMER.CREATE.S", []byte(
			`{"stream_name":"S","config":{"name":"JS_SRC_far","deliver_subject":"far","ack_policy":"none","direct":true,"sourcing":true}}`), time.Second))
		r.publish("s.a=2", "s.a=3")
		r.awaitEqual("S")
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
		must(r.fetch("C", 3, true))
		r.disconnect()
		r.killEdge()
		r.connect()
		r.restoreHub(backup)
		r.expect("S", "1=1")
		equal(t, "lost", r.edgeFeeds.Status()[0].Lost, 2)
	})
}

// The edge purges the chunks of a put that has left no description, also after a crash.
func TestOrphanedChunks(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateObjectStore(r.ctx, natsjs.ObjectStoreConfig{Bucket: "F"}))
		r.putObject("whole", "1", 1)
		r.publish("$O.F.C.elsewhere=2")
		r.imports("OBJ_F")
		r.connect()
		r.await(Current, "")
		check(r.edge.nc.Publish("$O.F.C.failed", []byte("3")))
		time.Sleep(2 * saveChunksAfter)
		equal(t, "messages after the put", len(r.hub.messages("OBJ_F")), 4)
		r.disconnect()
		r.killEdge()
		r.connect()
		time.Sleep(orphanAfter + time.Minute)
		equal(t, "orphans", len(r.hub.messages("OBJ_F", "$O.F.C.failed")), 0)
		equal(t, "other messages", len(r.hub.messages("OBJ_F")), 3)
		st, _ := r.edge.engine.Stream("OBJ_F")
		equal(t, "subjects still watched", len(st.SharedConfig().Import.Local.Chunks), 0)
	}, func(r *rig) {
		r.write = func(m *broker.Msg) bool {
			return r.hub.nc.PublishRequest(string(m.Subject), "reply", m.Data) == nil
		}
	})
}

// A reader has the old object until the new one is complete, however much smaller that is.
func TestReplacedObjectStays(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		store := must(r.hub.js.CreateObjectStore(r.ctx, natsjs.ObjectStoreConfig{Bucket: "F"}))
		must(store.PutBytes(r.ctx, "firmware", make([]byte, 2<<20)))
		r.imports("OBJ_F")
		r.connect()
		r.await(Current, "")
		r.disconnect()
		must(store.PutBytes(r.ctx, "firmware", bytes.Repeat([]byte{1}, 300<<10)))
		r.stored = func(*edgeFeed) {
			o, _ := api.DescribedObject(append(r.edge.messages("OBJ_F", "$O.F.M.>"), storage.Message{})[0].Data)
			if n := len(r.edge.messages("OBJ_F", "$O.F.C."+o.NUID)); n == 0 || n != int(o.Chunks) {
				t.Errorf("the edge has %d chunks of %+v", n, o)
			}
		}
		r.connect()
		r.awaitEqual("OBJ_F")
	})
}

// An import shows the features of the hub's stream, and an idle one counts as active while it has a link.
func TestInfoOfAnImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{AllowMsgCounter: true, AllowAtomicPublish: true})
		r.imports("S")
		r.connect()
		r.await(Current, "")
		info := func() *natsjs.StreamInfo {
			time.Sleep(time.Minute)
			return must(r.edge.js.Stream(r.ctx, "S")).CachedInfo()
		}
		idle := info()
		equal(t, "features", idle.Config.AllowMsgCounter && idle.Config.AllowAtomicPublish, true)
		equal(t, "active with a link", idle.Mirror.Active < time.Second, true)
		r.disconnect()
		equal(t, "active without", info().Mirror.Active, time.Minute)
	})
}

// The number of messages within a filter follows the stream's changes without being counted again.
func TestFilterIsCountedOnce(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		s := r.stream(natsjs.StreamConfig{MaxMsgsPerSubject: 2})
		r.fill("s.a.%d", 1, 9)
		r.fill("s.b.%d", 1, 9)
		st, _ := r.hub.engine.Stream("S")
		matches := st.CountMatches("s.a.*", func(string) {})
		defer matches.Release()
		expect := func(what string, want uint64, known bool) {
			check(st.View(func(_ storage.Store, lock sync.Locker) error {
				lock.Lock()
				defer lock.Unlock()
				equal(t, "known after "+what, matches.KnownLocked(), known)
				equal(t, "count after "+what, matches.CountLocked(), want)
				return nil
			}))
		}
		expect("the start", 9, false)
		r.publish("s.a.1=x", "s.a.1=y", "s.b.1=x", "s.b.1=y")
		expect("puts", 10, true)
		check(s.Purge(r.ctx, natsjs.WithPurgeSubject("s.a.1")))
		expect("the purge of a key", 8, true)
		check(s.Purge(r.ctx, natsjs.WithPurgeSequence(4)))
		expect("the removal of the oldest", 6, true)
		check(s.Purge(r.ctx, natsjs.WithPurgeSubject("s.*.9")))
		expect("a purge by pattern", 5, false)
	})
}

// The hub's mirror of a bucket has its origin's subjects. Clients read its import, and a filter is refused.
func TestImportOfAMirroredBucket(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "ORIG"})).PutString(r.ctx, "a", "1"))
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "P", Mirror: &natsjs.StreamSource{Name: "ORIG"}}))
		r.permit("KV_P")
		r.imports("KV_P")
		r.connect()
		r.expect("KV_P", "1=1")
		kv := must(r.edge.js.KeyValue(r.ctx, "P"))
		equal(t, "the value", string(must(kv.Get(r.ctx, "a")).Value()), "1")
		r.imports("KV_P:a")
		r.await(Building, "a filter selects no key")
	})
}

// A source and a mirror continue when their import is removed and added again, unless the hub's stream is another.
func TestCopiesContinueThroughARemoval(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.fill("s.%d", 1, 60) // several batches
		r.imports("S")
		r.connect()
		r.await(Current, "")
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "WORK", Sources: []*natsjs.StreamSource{{Name: "S"}}}))
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "COPY", Mirror: &natsjs.StreamSource{Name: "S"}}))
		readd := func(meanwhile func(), work, copied int) {
			t.Helper()
			time.Sleep(time.Minute)
			r.imports()
			time.Sleep(time.Minute)
			meanwhile()
			r.imports("S")
			time.Sleep(time.Minute)
			equal(t, "messages of the source", len(r.edge.messages("WORK")), work)
			equal(t, "messages of the mirror", len(r.edge.messages("COPY")), copied)
		}
		readd(func() { r.publish("s.a=new") }, 61, 61)
		readd(func() {
			check(r.hub.js.DeleteStream(r.ctx, "S"))
			r.stream(natsjs.StreamConfig{})
			r.fill("s.%d", 1, 70)
		}, 131, 61)
	})
}

// A corrected filter takes the loss back, unless a consumer has passed the messages meanwhile.
func TestCorrectedFilter(t *testing.T) {
	for _, passed := range []bool{false, true} {
		simulate(t, func(t *testing.T, r *rig) {
			r.stream(natsjs.StreamConfig{})
			r.publish("s.a=1", "s.a=2")
			r.imports("S:s.a")
			r.connect()
			r.await(Current, "")
			must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
			r.imports("S:s.b")
			r.expect("S", "")
			equal(t, "lost", r.edgeFeeds.Status()[0].Lost, 2)
			if passed {
				r.publish("s.b=3")
				r.expect("S", "3=3")
				must(r.fetch("C", 1, true))
			}
			r.imports("S:s.a")
			r.expect("S", "1=1 2=2")
			delivered := must(r.fetch("C", 9, true))
			equal(t, "delivered nothing", len(delivered) == 0, passed)
			equal(t, "still lost", int(r.edgeFeeds.Status()[0].Lost), 2-len(delivered))
		})
	}
}

func TestSourceAtTheHubsWrongBackup(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		old := r.image(r.hub.dir)
		r.publish("s.a=2", "s.a=3")
		newest := r.image(r.hub.dir)
		r.connect()
		atHub := &natsjs.StreamSource{Name: "S", External: &natsjs.ExternalStream{APIPrefix: api.HubAPIPrefix}}
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "FAR", Sources: []*natsjs.StreamSource{atHub}}))
		r.expect("FAR", "1=1 2=2 3=3")
		r.restoreHub(old)
		r.publish("s.a=4")
		r.expect("FAR", "1=1 2=2 3=3 4=4")
		r.disconnect()
		r.killEdge()
		r.connect()
		r.restoreHub(newest)
		r.publish("s.a=5")
		r.expect("FAR", "1=1 2=2 3=3 4=4 5=5")
	})
}
