package imports

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/space"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/storage/vfs"
)

// fill stores a message of 1,000 bytes at the hub for each number from first to last. format makes
// the subject of the number.
func (r *rig) fill(format string, first, last int) {
	for i := first; i <= last; i++ {
		r.publish(fmt.Sprintf(format, i) + "=" + strings.Repeat("x", 1000))
	}
}

// putObject stores an object of n equal chunks in the hub's store F. The client's Put can leave a
// goroutine behind if it ends quickly, which fails a simulation.
func (r *rig) putObject(name, chunk string, n int) {
	for range n {
		r.publish("$O.F.C." + name + "=" + chunk)
	}
	sum := sha256.Sum256([]byte(strings.Repeat(chunk, n)))
	must(r.hub.js.Publish(r.ctx, "$O.F.M."+base64.URLEncoding.EncodeToString([]byte(name)), mustJSON(&natsjs.ObjectInfo{
		Name: name, Bucket: "F", NUID: name, Size: uint64(n * len(chunk)), Chunks: uint32(n),
		Digest: "SHA-256=" + base64.URLEncoding.EncodeToString(sum[:]),
	})))
}

// awaitEqual waits until the import has the hub's messages.
func (r *rig) awaitEqual(stream string) {
	r.t.Helper()
	r.await(Current, "")
	r.expect(stream, listing(r.hub.messages(stream)))
}

// An import has room for the hub's messages, but not for them and its old ones together.
func TestNoRoomBesideTheOldMessages(t *testing.T) {
	for name, remove := range map[string]func(*rig, natsjs.Stream) error{
		"oldest":        func(r *rig, s natsjs.Stream) error { return s.Purge(r.ctx) },
		"in the middle": func(r *rig, s natsjs.Stream) error { return s.Purge(r.ctx, natsjs.WithPurgeSubject("s.old.*")) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				r.edge.engine.SetLimits(0, 37_500) // of which an import may use 30,000
				s := r.stream(natsjs.StreamConfig{})
				r.publish("s.first=1")
				r.fill("s.old.%d", 1, 25)
				r.imports("S")
				r.connect()
				r.await(Current, "")
				r.disconnect()
				check(remove(r, s))
				r.fill("s.new.%d", 1, 25)
				r.connect()
				r.awaitEqual("S")

				// The hub's stream outgrows the edge, and shrinks again.
				r.fill("s.more.%d", 1, 20)
				r.await(Offline, "no room")
				if st := r.hubFeeds.Status(); len(st) != 1 || st[0].Lacks == 0 || st[0].BehindSince.IsZero() {
					t.Errorf("the hub shows %+v", st)
				}
				check(s.Purge(r.ctx, natsjs.WithPurgeSubject("s.new.*")))
				r.awaitEqual("S")
			})
		})
	}
}

// While a bucket waits for room, its error names the remedies.
func TestFullBucketSaysWhatToDo(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "B"}))
		r.imports("KV_B")
		r.connect()
		r.await(Current, "")
		r.edge.engine.SetLimits(0, 5_000)
		r.fill("$KV.B.%d", 1, 10)
		time.Sleep(5 * time.Second)
		if got := r.edgeFeeds.Status()[0].Error; !strings.Contains(got, "raise the limit") {
			t.Errorf("the import's error is %q", got)
		}
	})
}

// A bucket at its limit takes new values for its keys, and never lacks a key meanwhile.
func TestFullBucketTakesNewValues(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "B"}))
		r.fill("$KV.B.%d", 1, 40)
		r.stored = func(*edgeFeed) {
			if n := len(r.edge.messages("KV_B")); n != 0 && n != 40 {
				t.Errorf("clients see %d of 40 keys", n)
			}
		}
		r.imports("KV_B")
		r.connect()
		r.await(Current, "")
		r.disconnect()
		r.edge.engine.SetLimits(0, 40_000)
		r.fill("$KV.B.%d", 1, 40)
		began := time.Now()
		r.connect()
		r.awaitEqual("KV_B")
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("the import has waited %s", took)
		}
	})
}

// An import counts as one stream of its account, also while it is read again.
func TestMaxStreams(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.edge.engine.SetAccount(accounts.Global, &jetstream.AccountLimits{MaxStreams: 1})
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "OWN"}))
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1", "s.b=2")
		r.imports("S")
		r.connect()
		r.await(Waiting, "maximum number of streams")
		check(r.edge.js.DeleteStream(r.ctx, "OWN"))
		r.expect("S", "1=1 2=2")
		r.imports("S:s.b")
		r.expect("S", "2=2")
	})
}

// sell stores n messages of 1,000 bytes in the edge's own stream.
func (r *rig) sell(n int) natsjs.Stream {
	r.t.Helper()
	own := must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "OWN", Subjects: []string{"own"}}))
	for i := range n {
		if _, err := r.edge.js.Publish(r.ctx, "own", make([]byte, 1000)); err != nil {
			r.t.Fatalf("sale %d: %v", i, err)
		}
	}
	return own
}

// incomplete checks that err tells of messages that an import has given up.
func (r *rig) incomplete(what string, err error) {
	r.t.Helper()
	if !strings.Contains(fmt.Sprint(err), api.ImportIncomplete) {
		r.t.Errorf("%s: got %v", what, err)
	}
}

// fetch returns the sequences that a consumer of the edge's stream S delivers now.
func (r *rig) fetch(name string, most int, ack bool) (seqs []uint64, _ error) {
	batch := must(must(r.edge.js.Consumer(r.ctx, "S", name)).FetchNoWait(most))
	for m := range batch.Messages() {
		if seqs = append(seqs, must(m.Metadata()).Sequence.Stream); ack {
			check(m.DoubleAck(r.ctx))
		}
	}
	return seqs, batch.Error()
}

// An import stops before each limit, names it, and continues when the limit is raised.
func TestImportLeavesRoom(t *testing.T) {
	for name, limit := range map[string]func(r *rig, bytes int64){
		"max_file": func(r *rig, bytes int64) { r.edge.engine.SetLimits(0, bytes*5/4) },
		"account": func(r *rig, bytes int64) {
			r.edge.engine.SetAccount(accounts.Global, &jetstream.AccountLimits{MaxStore: bytes * 5 / 4})
		},
		"max_bytes": func(r *rig, bytes int64) {
			r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "S", MaxBytes: plan.Volume(bytes)}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				r.stream(natsjs.StreamConfig{})
				r.fill("s.%d", 1, 40)
				r.imports("S")
				limit(r, 21_000)
				r.connect()
				r.await(Offline, name)
				r.sell(4)
				equal(t, "messages", r.edgeFeeds.Status()[0].Messages, 20)
				limit(r, 50_000)
				r.awaitEqual("S")
			})
		})
	}
}

// An import gives way to a burst that passes the limit at once, and to a source of a work queue.
func TestImportYieldsToBurstsAndQueues(t *testing.T) {
	for name, store := range map[string]func(*rig){
		"burst": func(r *rig) {
			r.sell(0)
			for range 20 {
				check(r.edge.nc.Publish("own", make([]byte, 1000)))
			}
		},
		"work queue": func(r *rig) {
			r.permit("S", "JOBS")
			must(r.hub.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "JOBS", Subjects: []string{"job.*"}}))
			r.fill("job.%d", 1, 20)
			must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{
				Name: "Q", Sources: []*natsjs.StreamSource{{Name: "JOBS", Domain: "hub"}}, Retention: natsjs.WorkQueuePolicy, Storage: natsjs.MemoryStorage,
			}))
			must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "OWN", Sources: []*natsjs.StreamSource{{Name: "Q"}}}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				const limit = 40_000
				r.stream(natsjs.StreamConfig{})
				r.fill("s.%d", 1, 30)
				r.edge.engine.SetLimits(limit, limit)
				r.imports("S")
				r.connect()
				r.await(Current, "")
				store(r)
				time.Sleep(time.Minute)
				equal(t, "own messages", len(r.edge.messages("OWN")), 20)
				if used := must(r.edge.js.AccountInfo(r.ctx)).Store; used > limit {
					t.Errorf("the edge stores %d bytes", used)
				}
			})
		})
	}
}

// On a full disk an import gives up its file, and returns when there is room.
func TestImportYieldsTheDisk(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		for range 5 {
			r.publish("s.a=" + strings.Repeat("x", 900_000))
		}
		r.imports("S")
		r.connect()
		r.await(Current, "")
		own := r.sell(0)
		check(r.edge.engine.Checkpoint())
		r.disk.leave(space.Margin - 1<<20)
		r.publish("s.a=6")
		r.await(Offline, "the disk")
		r.disconnect()
		r.disk.leave(0)
		for i := range 5 {
			if _, err := r.edge.js.Publish(r.ctx, "own", make([]byte, 300_000)); err != nil {
				t.Fatalf("sale %d with %d bytes free: %v", i, must(r.disk.Free("")), err)
			}
			time.Sleep(2 * space.Retry)
		}
		r.await(Building, api.ImportGaveUp)
		equal(t, "messages", r.edgeFeeds.Status()[0].Messages, 0)
		check(own.Purge(r.ctx))
		r.disk.leave(1 << 30)
		r.connect()
		r.awaitEqual("S")
	}, func(r *rig) { r.disk = &smallDisk{FS: vfs.OS} })
}

// Without the hub's stream, the status names the cause and a way to the messages that are left.
func TestGivenUpMessagesDoNotReturn(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.edge.engine.SetLimits(0, 40_000)
		r.stream(natsjs.StreamConfig{})
		r.fill("s.%d", 1, 30)
		r.imports("S")
		r.connect()
		r.await(Current, "")
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
		check(r.hub.js.DeleteStream(r.ctx, "S"))
		r.sell(20)
		r.await(Building, "hub has no stream")
		_, err := r.fetch("C", 1, true)
		r.incomplete("a pull", err)
		first := must(r.edge.js.Stream(r.ctx, "S")).CachedInfo().State.FirstSeq
		r.await(Building, fmt.Sprintf("consumers wait for them (1; reset one to sequence %d", first))
		must(r.edge.nc.Request("$JS.API.CONSUMER.RESET.S.C", fmt.Appendf(nil, `{"seq":%d}`, first), time.Second))
		equal(t, "after a reset", fmt.Sprint(must(r.fetch("C", 1, true))), fmt.Sprint([]uint64{first}))
	})
}

// An import gives up its oldest messages for the edge's own, and fetches them again. No reader takes
// them for absent, and each consumer continues where it was, also after a crash.
func TestImportGivesRoomBack(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.edge.engine.SetLimits(0, 40_000)
		r.stream(natsjs.StreamConfig{AllowDirect: true})
		r.fill("s.%d", 1, 30)
		r.imports("S")
		r.connect()
		r.await(Current, "")
		r.disconnect()
		for name, done := range map[string]int{"slow": 2, "fast": 25} {
			must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: name}))
			must(r.fetch(name, done, true))
		}
		must(r.fetch("slow", 1, false))
		r.sell(20)
		r.killEdge()
		r.edge.engine.SetLimits(0, 40_000)

		r.await(Building, api.ImportGaveUp)
		s := must(r.edge.js.Stream(r.ctx, "S"))
		_, err := s.GetMsg(r.ctx, 3)
		r.incomplete("a get", err)
		_, err = s.GetLastMsgForSubject(r.ctx, "s.3")
		r.incomplete("a get by subject", err)
		_, err = s.GetMsg(r.ctx, 1, natsjs.WithGetMsgSubject("s.>"))
		r.incomplete("a search", err)
		_, err = s.CreateConsumer(r.ctx, natsjs.ConsumerConfig{Durable: "new"})
		r.incomplete("a new consumer", err)
		_, err = r.fetch("slow", 1, true)
		r.incomplete("a consumer that needs them", err)
		must(s.GetMsg(r.ctx, 30))
		equal(t, "a consumer that does not", fmt.Sprint(must(r.fetch("fast", 2, true))), "[26 27]")

		r.connect()
		time.Sleep(2 * time.Minute)
		must(s.GetMsg(r.ctx, 30)) // the rest stays while the whole would not fit
		check(r.edge.js.DeleteStream(r.ctx, "OWN"))
		r.awaitEqual("S")
		equal(t, "the slow consumer", fmt.Sprint(must(r.fetch("slow", 3, true))), "[3 4 5]")
		equal(t, "the fast consumer", fmt.Sprint(must(r.fetch("fast", 9, true))), "[28 29 30]")
		equal(t, "lost", r.edgeFeeds.Status()[0].Lost, 0)
	})
}

// Push consumers, mirrors and sources that need given-up messages get an error, and continue when the
// messages are back.
func TestStarvedPushReaders(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.fill("s.%d", 1, 30)
		r.imports("S")
		r.connect()
		r.await(Current, "")
		r.disconnect()
		must(r.edge.js.CreatePushConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "push", DeliverSubject: "to.push", IdleHeartbeat: time.Second, AckWait: time.Hour, MaxAckPending: 1}))
		must(r.edge.js.CreatePushConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "named", DeliverSubject: "to.named", AckPolicy: natsjs.AckFlowControlPolicy}))
		msgs, failed := make(chan natsjs.Msg, 30), make(chan error, 100)
		defer must(must(r.edge.js.PushConsumer(r.ctx, "S", "push")).Consume(func(m natsjs.Msg) { msgs <- m },
			natsjs.ConsumeErrHandler(func(_ natsjs.ConsumeContext, err error) { failed <- err }))).Stop()
		first := <-msgs
		pulled := must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "pull", AckWait: time.Hour, MaxAckPending: 1}))
		batch := must(pulled.Fetch(2, natsjs.FetchMaxWait(time.Minute)))
		<-batch.Messages()

		r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "S", MaxBytes: 10_000}}})
		r.await(Building, api.ImportGaveUp)
		copies := []natsjs.StreamConfig{
			{Name: "MIRROR", Mirror: &natsjs.StreamSource{Name: "S"}},
			{Name: "SOURCE", Sources: []*natsjs.StreamSource{{Name: "S"}}},
			{Name: "NAMED", Sources: []*natsjs.StreamSource{{Name: "S", Consumer: &natsjs.StreamConsumerSource{Name: "named", DeliverSubject: "to.named"}}}},
		}
		for _, cfg := range copies {
			must(r.edge.js.CreateStream(r.ctx, cfg))
		}
		time.Sleep(10 * time.Second)
		r.incomplete("a waiting pull", batch.Error())
		if len(failed) == 0 || !errors.Is(<-failed, natsjs.ErrNoHeartbeat) {
			t.Error("the push consumer misses no heartbeat")
		}
		for _, cfg := range copies {
			s, _ := r.edge.engine.Stream(cfg.Name)
			r.incomplete(cfg.Name, s.Copies()[0].Error)
		}

		r.imports("S")
		r.connect()
		r.awaitEqual("S")
		for _, cfg := range copies {
			r.expect(cfg.Name, listing(r.hub.messages("S")))
		}
		check(first.DoubleAck(r.ctx))
		equal(t, "the next message", must((<-msgs).Metadata()).Sequence.Stream, 2)
	})
}

// A reader in the middle of an object gets a status when the import gives up the rest.
func TestStarvedObjectReader(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateObjectStore(r.ctx, natsjs.ObjectStoreConfig{Bucket: "F"}))
		r.putObject("large", strings.Repeat("x", 500_000), 8)
		r.imports("OBJ_F")
		r.connect()
		r.await(Current, "")
		r.disconnect()
		sub := must(r.edge.nc.SubscribeSync("to")) // it does not answer flow control
		must(r.edge.js.CreatePushConsumer(r.ctx, "OBJ_F", natsjs.ConsumerConfig{
			DeliverSubject: "to", FilterSubject: "$O.F.C.large", AckPolicy: natsjs.AckNonePolicy, FlowControl: true, IdleHeartbeat: time.Second,
		}))
		time.Sleep(time.Second)
		r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "OBJ_F", MaxBytes: 1000}}})
		for range 20 {
			if must(sub.NextMsg(time.Minute)).Header.Get("Description") == api.ImportIncomplete {
				return
			}
		}
		t.Error("the reader gets no error")
	})
}

// The remedy "filter the import" works, although the old copy has the room that the new one needs.
func TestFilterOfAFullImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.edge.engine.SetLimits(0, 30_000)
		r.stream(natsjs.StreamConfig{})
		r.fill("s.a.%d", 1, 20)
		r.fill("s.b.%d", 1, 20)
		r.imports("S")
		r.connect()
		r.await(Offline, "filter the import")
		r.imports("S:s.b.*")
		r.await(Current, "")
		r.expect("S", listing(r.hub.messages("S", "s.b.*")))
	})
}

// A bucket without room keeps its old values, unless removing them lets it catch up. A key that it has
// removed early is never "not found".
func TestFullBucketLosesNoKey(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.edge.engine.SetLimits(0, 15_000)
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "B"}))
		r.fill("$KV.B.%d", 1, 11)
		r.importsUnprotected("KV_B")
		r.connect()
		r.await(Current, "")
		r.disconnect()
		kv := must(r.edge.js.KeyValue(r.ctx, "B"))
		r.fill("$KV.B.more.%d", 1, 5)
		r.fill("$KV.B.%d", 1, 3)
		r.connect()
		time.Sleep(5 * time.Minute)
		equal(t, "revision while the hub's bucket is too large", must(kv.Get(r.ctx, "1")).Revision(), 1)

		r.disconnect()
		check(must(r.hub.js.Stream(r.ctx, "KV_B")).Purge(r.ctx, natsjs.WithPurgeSequence(12)))
		var refusals atomic.Int32
		r.stored = func(*edgeFeed) {
			if _, err := kv.Get(r.ctx, "1"); err != nil {
				r.incomplete("a key", err)
				refusals.Add(1)
			}
		}
		r.connect()
		time.Sleep(10 * time.Minute)
		r.awaitEqual("KV_B")
		equal(t, "a read has been refused", refusals.Load() > 0, true)
		if _, err := kv.Get(r.ctx, "4"); !errors.Is(err, natsjs.ErrKeyNotFound) {
			t.Errorf("a purged key: %v", err)
		}
	})
}

// An edge takes messages again when all the room of its full disk is inside a stream's file.
func TestRoomInsideAFile(t *testing.T) {
	for name, ballast := range map[string]bool{"with the ballast": true, "without": false} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				own := r.sell(0)
				for range 7 {
					must(r.edge.js.Publish(r.ctx, "own", make([]byte, 900_000)))
				}
				check(r.edge.engine.Checkpoint())
				must(r.edge.js.Publish(r.ctx, "own", nil))
				check(own.Purge(r.ctx, natsjs.WithPurgeKeep(1)))
				check(r.edge.engine.Checkpoint())
				if synctest.Wait(); !ballast {
					check(os.Remove(filepath.Join(r.edge.dir, "ballast")))
				}
				r.disk.leave(0)
				for _, size := range []int{600_000, 0} {
					_, _ = r.edge.js.Publish(r.ctx, "own", make([]byte, size)) // the first makes the engine look at the disk
					time.Sleep(2 * space.Retry)
				}
				must(r.edge.js.Publish(r.ctx, "own", nil))
				equal(t, "the file has shrunk", must(r.disk.Free(r.edge.dir)) > space.LowWater, ballast)
			}, func(r *rig) { r.disk = &smallDisk{FS: vfs.OS} })
		})
	}
}

// On the disk too, an import gives way to a rebuild with a narrower filter.
func TestFilterOnASmallDisk(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		for range 5 {
			r.publish("s.a=" + strings.Repeat("x", 900_000))
		}
		r.publish("s.b=6")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		check(r.edge.engine.Checkpoint())
		synctest.Wait()
		r.disk.leave(space.Margin - 1<<20)
		r.imports("S:s.b")
		r.expect("S", "6=6")
	}, func(r *rig) { r.disk = &smallDisk{FS: vfs.OS} })
}

// An import of a stream that never fits gets back what it has given up.
func TestOversizedImportReturns(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.edge.engine.SetLimits(0, 20_000)
		r.stream(natsjs.StreamConfig{})
		r.fill("s.%d", 1, 40)
		r.imports("S")
		r.connect()
		r.await(Offline, "no room")
		own := r.sell(10)
		r.await(Building, api.ImportGaveUp)
		check(own.Purge(r.ctx))
		r.await(Offline, "no room")
		must(must(r.edge.js.Stream(r.ctx, "S")).GetMsg(r.ctx, 1))
	})
}

// An import takes neither a place nor room from a stream that the edge creates or restores.
func TestImportYieldsToNewStreams(t *testing.T) {
	restore := func(r *rig, bytes int) string {
		req := fmt.Sprintf(`{"config":{"name":"OWN","storage":"file"},"state":{"bytes":%d}}`, bytes)
		return string(must(r.edge.js.Conn().Request("$JS.API.STREAM.RESTORE.OWN", []byte(req), time.Minute)).Data)
	}
	for name, limit := range map[string]func(r *rig){
		"max_file": func(r *rig) { r.edge.engine.SetLimits(0, 6<<20) },
		"account": func(r *rig) {
			r.edge.engine.SetAccount(accounts.Global, &jetstream.AccountLimits{MaxStreams: 1, MaxStore: 6 << 20})
		},
		"disk": func(r *rig) { r.disk.leave(space.LowWater + 2<<20) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				r.importLarge()
				limit(r)
				equal(t, "refused for its size", strings.Contains(restore(r, 50<<20), "insufficient storage"), true)
				equal(t, "messages after the refusal", r.edgeFeeds.Status()[0].Messages, 5)
				if got := restore(r, 4<<20); strings.Contains(got, "error") {
					t.Errorf("the restore: %s", got)
				}
			}, func(r *rig) { r.disk = &smallDisk{FS: vfs.OS} })
		})
	}
}

// importLarge gives the edge an import of 4.5 MB in its file, and disconnects it.
func (r *rig) importLarge() {
	r.stream(natsjs.StreamConfig{})
	for range 5 {
		r.publish("s.a=" + strings.Repeat("x", 900_000))
	}
	r.imports("S")
	r.connect()
	r.await(Current, "")
	r.disconnect()
	check(r.edge.engine.Checkpoint())
}

// On a full disk an import gives up its file for MQTT's messages too.
func TestImportYieldsTheDiskToMQTT(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		retain := func(topic string) {
			r.edge.engine.Retain(accounts.Global, &mqttsession.Message{Subject: topic, Data: make([]byte, 300_000)}, nil)
			time.Sleep(2 * space.Retry)
		}
		retain("first")
		r.importLarge()
		r.disk.leave(0)
		for i := range 3 {
			retain(fmt.Sprint("t.", i))
		}
		equal(t, "messages of the import", r.edgeFeeds.Status()[0].Messages, 0)
	}, func(r *rig) { r.disk = &smallDisk{FS: vfs.OS} })
}

// On a full disk an import gives up its file for a new stream, and for a new MQTT session.
func TestImportYieldsTheDiskToCreations(t *testing.T) {
	connect := func(r *rig, id string) error {
		_, _, err := r.edge.engine.ServeSessions(mqttsession.Options{}).Connect(r.ctx, accounts.Global, &mqttsession.Connect{ClientID: id, Expiry: 60}, idleClient{})
		return err
	}
	for name, create := range map[string]func(*rig) error{
		"stream": func(r *rig) error {
			r.disk.strict.Store(true)
			cfg := natsjs.StreamConfig{Name: "OWN"}
			for i := range 100 { // the record needs a log segment of its own
				cfg.Subjects = append(cfg.Subjects, fmt.Sprint(i, strings.Repeat("x", 3000)))
			}
			_, err := r.edge.js.CreateStream(r.ctx, cfg)
			return err
		},
		"session": func(r *rig) error { return connect(r, "second") },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				check(connect(r, "first"))
				r.importLarge()
				synctest.Wait()
				r.disk.leave(0)
				r.edge.engine.ReserveMargin() // makes the engine look at the disk
				time.Sleep(2 * space.Retry)
				r.disk.leave(0)
				equal(t, "error", create(r), nil)
				equal(t, "messages of the import", r.edgeFeeds.Status()[0].Messages, 0)
			}, func(r *rig) { r.disk = &smallDisk{FS: vfs.OS} })
		})
	}
}

type idleClient struct{}

func (idleClient) Ready()      {}
func (idleClient) Ended(error) {}

// The messages of an export's keep do not stop an import, and stay as far as there is room. Unsent
// ones do stop it.
func TestImportBesideKeptMessages(t *testing.T) {
	for name, limit := range map[string]func(r *rig){
		"max_file": func(r *rig) { r.edge.engine.SetLimits(0, 100_000) },
		"account":  func(r *rig) { r.edge.engine.SetAccount(accounts.Global, &jetstream.AccountLimits{MaxStore: 100_000}) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				limit(r)
				r.sell(0)
				own, _ := r.edge.engine.Stream("OWN")
				hold := command.Hold{To: "SALES", Rules: command.HoldFrees | command.HoldKeep(24*time.Hour)}
				check(own.Hold(&hold))
				r.sell(90)
				r.stream(natsjs.StreamConfig{})
				r.fill("s.%d", 1, 30)
				r.imports("S")
				r.connect()
				r.await(Offline, "no room")
				equal(t, "unsent messages", own.State().Msgs, 90)
				hold.Through = 80
				check(own.Hold(&hold))
				r.awaitEqual("S")
				if n := own.State().Msgs; n < 40 || n > 50 { // a fifth of the limit stays free
					t.Errorf("%d messages are kept", n)
				}
			})
		})
	}
}

// A lower max_bytes makes an import give up its oldest messages, which it fetches again once they fit.
func TestLowerMaxBytes(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		s := r.stream(natsjs.StreamConfig{})
		r.fill("s.%d", 1, 40)
		r.imports("S")
		r.connect()
		r.await(Current, "")
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
		must(r.fetch("C", 38, true))
		r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "S", MaxBytes: 21_000}}})
		r.await(Building, api.ImportGaveUp)
		time.Sleep(time.Minute)
		var size uint64
		for _, st := range r.edge.engine.Streams() {
			size += st.State().Bytes
		}
		if size > 21_000 || size < 18_000 {
			t.Errorf("the import and its rebuild have %d bytes", size)
		}
		equal(t, "delivered meanwhile", fmt.Sprint(must(r.fetch("C", 1, true))), "[39]")
		check(s.Purge(r.ctx, natsjs.WithPurgeKeep(15)))
		time.Sleep(10 * time.Minute)
		r.awaitEqual("S")
		equal(t, "delivered", fmt.Sprint(must(r.fetch("C", 9, true))), "[40]")
	})
}

// A bucket that has given up keys returns once smaller values make the hub's bucket fit.
func TestShrunkBucketReturns(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "B"}))
		r.fill("$KV.B.%d", 1, 40)
		r.imports("KV_B")
		r.connect()
		r.await(Current, "")
		r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "KV_B", MaxBytes: 21_000, Protect: plan.Off}}})
		r.await(Building, api.ImportGaveUp)
		time.Sleep(2 * time.Minute)
		for i := range 36 {
			r.publish(fmt.Sprintf("$KV.B.%d=small", i+5))
		}
		r.awaitEqual("KV_B")
	})
}

// An import without room follows the number of messages that it lacks, and continues after their purge.
func TestFullImportFollowsAPurge(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		s := r.stream(natsjs.StreamConfig{})
		r.fill("s.%d", 1, 40)
		r.imports("S")
		r.connect()
		r.await(Current, "")
		r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "S", MaxBytes: 21_000}}})
		r.await(Building, api.ImportGaveUp)
		time.Sleep(time.Minute)
		r.fill("s.%d", 41, 42)
		time.Sleep(time.Second)
		equal(t, "lag", r.edgeFeeds.Status()[0].Lag, 42)
		check(s.Purge(r.ctx))
		r.publish("s.a=new")
		time.Sleep(5 * time.Second)
		equal(t, "messages", listing(r.edge.messages("S")), "43=new")
	})
}

// An import can give up its file although another program has also taken the ballast's space.
func TestImportYieldsAfterTheBallast(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.importLarge()
		synctest.Wait()
		r.disk.leave(0)
		equal(t, "error", r.edge.engine.WithReserve(func() error {
			if must(r.disk.Free("")) > 4<<20 && r.edgeFeeds.Status()[0].Messages == 0 {
				return nil
			}
			r.disk.leave(0)
			return syscall.ENOSPC
		}), nil)
	}, func(r *rig) { r.disk = &smallDisk{FS: vfs.OS} })
}

// An import gives way to a source of the edge's own messages, but not to a source of itself.
func TestImportYieldsToASource(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.edge.engine.SetLimits(0, 40_000)
		r.stream(natsjs.StreamConfig{})
		r.fill("s.%d", 1, 25)
		r.imports("S")
		r.connect()
		r.await(Current, "")
		source := func(name, origin string) {
			must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: name, Sources: []*natsjs.StreamSource{{Name: origin}}}))
			time.Sleep(time.Minute)
		}
		source("WORK", "S")
		equal(t, "messages beside its own source", r.edgeFeeds.Status()[0].Messages, 25)
		check(r.edge.js.DeleteStream(r.ctx, "WORK"))
		r.sell(12)
		source("ALL", "OWN")
		equal(t, "messages of the source", len(r.edge.messages("ALL")), 12)
	})
}

// A reader of one key or object gets an error if the import has given up a part of what it asks for.
func TestPartOfASubjectIsGivenUp(t *testing.T) {
	lower := func(r *rig, stream string, bytes plan.Volume) {
		r.imports(stream)
		r.connect()
		r.await(Current, "")
		r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: stream, MaxBytes: bytes, Protect: plan.Off}}})
		r.await(Building, api.ImportGaveUp)
	}
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "B", History: 2}))
		r.publish("$KV.B.cut=1")
		r.fill("$KV.B.%d", 1, 10)
		r.publish("$KV.B.cut=2", "$KV.B.whole=1", "$KV.B.whole=2")
		lower(r, "KV_B", 5_000)
		kv := must(r.edge.js.KeyValue(r.ctx, "B"))
		_, err := kv.History(r.ctx, "cut")
		r.incomplete("a history", err)
		equal(t, "a whole history", len(must(kv.History(r.ctx, "whole"))), 2)
		check(must(kv.Watch(r.ctx, "cut")).Stop())
	})
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateObjectStore(r.ctx, natsjs.ObjectStoreConfig{Bucket: "F"}))
		r.putObject("cut", strings.Repeat("x", 1000), 10)
		r.putObject("whole", "1", 1)
		lower(r, "OBJ_F", 6_000)
		store := must(r.edge.js.ObjectStore(r.ctx, "F"))
		_, err := store.Get(r.ctx, "cut")
		r.incomplete("an object", err)
		equal(t, "a whole object", must(store.GetString(r.ctx, "whole")), "1")

		check(r.hub.js.DeleteObjectStore(r.ctx, "F"))
		r.await(Building, "has no stream")
	})
}

// A bucket that has no room for the hub's next message is not current, and guards its removals.
func TestFullImportIsStale(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "B"}))
		r.publish("$KV.B.k=old")
		r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "KV_B", MaxBytes: 500}}})
		r.connect()
		r.await(Current, "")
		r.fill("$KV.B.%d", 1, 1)
		time.Sleep(5 * time.Second)
		equal(t, "state", r.edgeFeeds.Status()[0].State, Offline)
		header := r.edgeFeeds.GuardRemoval([]byte("$KV.B.k"), []byte("NATS/1.0\r\nKV-Operation: PURGE\r\nNats-Rollup: sub\r\n\r\n"), nil)
		equal(t, "guarded", strings.Contains(string(header), "Nats-Expected-Last-Subject-Sequence: 1"), true)
	})
}

// A current import guards its removals too, except of what the edge has just written.
func TestCurrentImportGuardsRemovals(t *testing.T) {
	const purge, all = "NATS/1.0\r\nKV-Operation: PURGE\r\nNats-Rollup: sub\r\n\r\n", "NATS/1.0\r\nNats-Rollup: all\r\n\r\n"
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "B"}))
		r.publish("$KV.B.k=old")
		r.imports("KV_B")
		r.connect()
		r.await(Current, "")
		for _, c := range []struct {
			name, put string
			pause     time.Duration
			removal   string
			guarded   bool
		}{
			{"a key that others write", "$KV.B.other", 0, purge, true},
			{"a key that the edge has just written", "$KV.B.k", ownWriteDelay, purge, false},
			{"a key that it wrote earlier", "$KV.B.k", 2 * ownWriteDelay, purge, true},
			{"all, just after a write", "$KV.B.other", 0, all, false},
			{"all, later", "$KV.B.other", 2 * ownWriteDelay, all, true},
		} {
			time.Sleep(time.Minute)
			r.edgeFeeds.GuardRemoval([]byte(c.put), nil, nil)
			time.Sleep(c.pause)
			for range 2 {
				header := r.edgeFeeds.GuardRemoval([]byte("$KV.B.k"), []byte(c.removal), nil)
				equal(t, c.name, strings.Contains(string(header), "-Sequence: 1\r\n"), c.guarded)
			}
		}
	})
}

// The import of a mirrored bucket takes the writes to the original, and guards its purges. The edge
// may purge its own write also while the import looks for removed messages.
func TestWritesToAMirroredBucket(t *testing.T) {
	written := make(chan string, 9)
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "ORIG"}))
		must(r.hub.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "KV_B", MaxMsgsPerSubject: 1, Mirror: &natsjs.StreamSource{Name: "KV_ORIG"}}))
		r.publish("$KV.ORIG.k=1", "$KV.ORIG.a=2", "$KV.ORIG.b=3", "$KV.ORIG.c=4")
		r.imports("KV_B")
		r.connect()
		r.expect("KV_B", "1=1 2=2 3=3 4=4")
		r.await(Current, "")
		kv := must(r.edge.js.KeyValue(r.ctx, "B"))
		check(kv.Purge(r.ctx, "k"))
		equal(t, "guarded", strings.Contains(<-written, "Subject-Sequence: 1"), true)

		for seq := range uint64(2) {
			check(must(r.hub.js.Stream(r.ctx, "KV_B")).DeleteMsg(r.ctx, seq+2))
			time.Sleep(time.Second)
		}
		equal(t, "state", r.edgeFeeds.Status()[0].State, Behind)
		must(kv.PutString(r.ctx, "k", "own"))
		<-written
		check(kv.Purge(r.ctx, "k"))
		equal(t, "guarded after a write", strings.Contains(<-written, "Subject-Sequence"), false)
	}, func(r *rig) {
		r.write = func(m *broker.Msg) bool {
			written <- string(m.Header)
			m.Respond(nil, []byte(`{"stream":"KV_ORIG","seq":5}`))
			return true
		}
	})
}
