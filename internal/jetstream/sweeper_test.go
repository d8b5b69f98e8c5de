package jetstream

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
)

// A large removal of messages is split into many log records. It must be complete when the response
// arrives, for file and memory streams.
func TestRemovals(t *testing.T) {
	for _, storage := range []jetstream.StorageType{jetstream.FileStorage, jetstream.MemoryStorage} {
		t.Run(storage.String(), func(t *testing.T) {
			ctx := testContext(t)
			n := startNode(t, t.TempDir(), func(o *Options) { o.SweepSlice = 7 })
			_, js := n.connect()
			s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, Storage: storage})
			fillSubjects(t, js, 600)
			c := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", FilterSubject: "s.*.1", AckPolicy: jetstream.AckExplicitPolicy}))
			for range 3 {
				must(c.Next(jetstream.FetchMaxWait(testwait.Patience)))
			}
			left := func(what string, msgs, first uint64) {
				t.Helper()
				st := must(s.Info(ctx)).State
				if st.Msgs != msgs || st.FirstSeq != first || st.LastSeq != 600 {
					t.Errorf("%s leaves %+v, want %d messages from %d on", what, st, msgs, first)
				}
			}
			purge := func(opts ...jetstream.StreamPurgeOpt) {
				t.Helper()
				if err := s.Purge(ctx, opts...); err != nil {
					t.Fatal(err)
				}
			}
			purge(jetstream.WithPurgeSequence(101))
			left("a purge up to a message", 500, 101)
			purge(jetstream.WithPurgeKeep(400))
			left("a purge that keeps some", 400, 201)
			purge(jetstream.WithPurgeSubject("s.*.0"))
			left("a purge by wildcard", 200, 202)
			cfg := must(s.Info(ctx)).Config
			cfg.MaxMsgsPerSubject = 3
			must(js.UpdateStream(ctx, cfg))
			left("a limit of each subject", 30, 542)
			cfg.MaxMsgs = 10
			must(js.UpdateStream(ctx, cfg))
			left("a limit of the stream", 10, 582)
			if info := must(c.Info(ctx)); info.NumPending != 10 || info.NumAckPending != 0 {
				t.Errorf("%d messages are to come, %d unacknowledged, want 10 and 0", info.NumPending, info.NumAckPending)
			}
		})
	}
}

// fillSubjects publishes n messages, cycling through the 20 subjects s.0.0, s.1.1, s.2.0 … s.19.1.
func fillSubjects(t *testing.T, js jetstream.JetStream, n int) {
	t.Helper()
	for i := range n {
		must(js.PublishAsync(fmt.Sprintf("s.%d.%d", i%20, i%2), nil))
	}
	<-js.PublishAsyncComplete()
}

// A long removal of messages, such as a purge, continues after a crash. A clean stop waits for the
// removal, because an older version may run next and could not finish it.
func TestRemovalRestart(t *testing.T) {
	for _, clean := range []bool{true, false} {
		t.Run(fmt.Sprintf("clean %t", clean), func(t *testing.T) {
			dir := t.TempDir()
			slice := func(o *Options) { o.SweepSlice = 7 }
			n := startNode(t, dir, slice)
			_, js := n.connect()
			createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
			fillSubjects(t, js, 600)
			s := must2(n.e.Stream("S"))
			s.Follow() // stop serving: only a leader proposes the Sweep records that continue a removal, so the removal stays unfinished
			must(s.propose((&command.Purge{Subject: "s.*.0"}).AppendTo(nil)))
			must(s.propose((&command.Purge{Keep: 100}).AppendTo(nil)))
			must(s.propose((&command.Sweep{Removal: 1, Remove: 20, Subjects: []string{"s.0.0"}}).AppendTo(nil)))
			if st := s.State(); st.Msgs != 580 {
				t.Fatalf("%d messages are left after 20", st.Msgs)
			}
			if clean {
				if err := s.Lead(); err != nil {
					t.Fatal(err)
				}
				n.stop()
			} else {
				if err := s.replica.Checkpoint(); err != nil {
					t.Fatal(err)
				}
				must(s.propose((&command.Sweep{Removal: 1, Remove: 5, Subjects: []string{"s.0.0"}}).AppendTo(nil)))
				n.crash()
			}
			n = startNode(t, dir, slice)
			s = must2(n.e.Stream("S"))
			done := func() bool { s.replica.Lock(); defer s.replica.Unlock(); return s.replica.Machine.Removal() == nil }
			if clean && !done() {
				t.Error("a clean stop has left something to remove")
			}
			testwait.Until(t, "it is done", done)
			if st := s.State(); st.Msgs != 100 || st.First != 402 || st.Last != 600 {
				t.Errorf("left are %+v", st)
			}
		})
	}
}

// A client that waits for a removal gets an error when the stream goes offline, even if the removal
// has only just started.
func TestRemovalOfStreamTakenOffline(t *testing.T) { bubble.Test(t, testRemovalOfStreamTakenOffline) }

func testRemovalOfStreamTakenOffline(t *testing.T) {
	n := startInProcess(t, t.TempDir(), func(o *Options) { o.SweepSlice = 7 })
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
	fillSubjects(t, js, 100)
	s := must2(n.e.Stream("S"))
	begun, ended := make(chan proposal.Result, 1), make(chan error, 1)
	synctest.Wait()        // wait until no commit is running, so that the two records below end up in the same commit
	if err := errors.Join( // propose both records, which are then committed together
		n.e.order.ProposeLazy(s.replica.Group, &proposal.Call{Done: func(r proposal.Result) { begun <- r }}, (&command.Purge{Subject: "s.*.0"}).AppendTo(nil)),
		n.e.order.ProposeLazy(s.replica.Group, nil, []byte{byte(command.KindPurge)}), // this malformed record counts as damage, and takes the stream offline
	); err != nil {
		t.Fatal(err)
	}
	n.e.order.Kick()
	r := <-begun
	go func() {
		_, err := n.e.admin.awaitRemovals(s, &r)
		ended <- err
	}()
	select {
	case err := <-ended:
		if err == nil {
			t.Error("done, says the answer")
		}
	case <-time.After(testwait.Patience):
		t.Fatal("nobody answers")
	}
}

// One record removes all that a subject loses, unless that takes long: then it removes one slice.
func TestRemovalTakesWholeSubjects(t *testing.T) {
	const slice = 8
	for name, c := range map[string]struct {
		each, below  uint64 // the messages of each of two subjects, and the end of the purge
		first, total uint64 // the messages that the first record removes, and all
	}{
		"all":        {each: 100, first: 100, total: 200},
		"nearly all": {each: 100, below: 197, first: 100, total: 196},
		"half":       {each: 100, below: 101, first: slice, total: 100},
		"too many":   {each: 600, first: slice, total: 1200},
	} {
		runInBubble(t, name, func(t *testing.T) {
			log := &sweepLog{}
			n := startInProcess(t, t.TempDir(), through(log, &log.Log), func(o *Options) { o.SweepSlice = slice })
			_, js := n.connect()
			createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
			s := must2(n.e.Stream("S"))
			for i := range 2 * c.each {
				must(s.propose(publishRecord(fmt.Sprint("s.sale.", i%2))))
			}
			must(s.propose(publishRecord("s.refund")))
			must(s.propose((&command.Purge{Subject: "s.sale.*", Seq: c.below}).AppendTo(nil)))
			synctest.Wait()
			if first, left := log.first(), s.State().Msgs; first.Remove != c.first || left != 2*c.each+1-c.total {
				t.Errorf("the first record is %+v, and %d messages stay", first, left)
			}
		})
	}
}

// Consumers can be created and deleted during a removal, however long it takes.
func TestConsumersDuringRemoval(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		pieces := &noPieces{}
		n := startNodeOn(t, t.TempDir(), broker.Options{NoListen: true}, through(pieces, &pieces.Log), func(o *Options) { o.SweepSlice = 7 })
		nc := must(nats.Connect("", nats.InProcessServer(n.srv)))
		defer nc.Close()
		call := func(subject, body string) {
			// nc.Request uses pooled timers, which may belong to another test's bubble.
			ctx, cancel := context.WithTimeout(t.Context(), testwait.Patience)
			defer cancel()
			if m, err := nc.RequestWithContext(ctx, "$JS.API."+subject, []byte(body)); err != nil || strings.Contains(string(m.Data), `"error"`) {
				t.Errorf("%s: %v %v", subject, m, err)
			}
		}
		create := func(name string) {
			call("CONSUMER.CREATE.S."+name, `{"stream_name":"S","config":{"name":"`+name+`","durable_name":"`+name+`","ack_policy":"explicit"}}`)
		}
		within := func(what string, most time.Duration, do ...func()) {
			t.Helper()
			var wg sync.WaitGroup
			begun := time.Now()
			for _, fn := range do {
				wg.Go(fn)
			}
			wg.Wait()
			if took := time.Since(begun); took > most {
				t.Errorf("%s takes %v, want %v at most", what, took, most)
			}
		}
		call("STREAM.CREATE.S", `{"name":"S","subjects":["s.>"],"storage":"file","retention":"interest"}`)
		create("A")
		s := must2(n.e.Stream("S"))
		for i := range 50 {
			must(s.propose((&command.Publish{Time: time.Now().UnixNano(), Subject: fmt.Sprint("s.", i)}).AppendTo(nil)))
		}
		must(s.propose((&command.Purge{Subject: "s.*"}).AppendTo(nil)))
		within("to create two during a purge", 0, func() { create("B") }, func() { create("C") })
		within("to delete two", service.SweepWait, func() { call("CONSUMER.DELETE.S.B", "") }, func() { call("CONSUMER.DELETE.S.C", "") })
		pieces.open.Store(true)
		time.Sleep(space.Retry)
		synctest.Wait()
		if st := s.State(); st.Msgs != 0 {
			t.Errorf("%+v", st)
		}
	})
}

// A long removal of messages on many subjects pauses for checkpoints, even though neither the log
// nor the memtables exceed their budgets. The removal still finishes.
func TestLongWorkCheckpoints(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(*jetstream.StreamConfig)
		left uint64
	}{
		"limit":   {func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 1 }, 100},
		"markers": {func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = 100*time.Millisecond, 100*time.Millisecond }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			n := startNode(t, t.TempDir(), func(o *Options) { o.SweepSlice = 1 })
			_, js := n.connect()
			cfg := createStream(t, js, jetstream.StreamConfig{
				Name: "S", Subjects: []string{"s.*"}, AllowMsgTTL: true, AllowRollup: true, SubjectDeleteMarkerTTL: time.Second,
			}).CachedInfo().Config
			for i := range 200 {
				must(js.PublishAsync(fmt.Sprint("s.", i%100), nil))
			}
			<-js.PublishAsyncComplete()
			r := must2(n.e.Stream("S")).replica
			filled := r.Applied()
			c.edit(&cfg)
			must(js.UpdateStream(testContext(t), cfg))
			testwait.Until(t, "the removal ends after a checkpoint", func() bool {
				return r.Store.State().Msgs == c.left && r.Store.Applied() > filled
			})
		})
	}
}

// A damaged key in a bbolt branch page hides some subjects from lookups. A purge waits for the
// file's repair, and then removes the messages on those subjects too.
func TestPurgeOverDamagedBranch(t *testing.T) {
	const subjects = 4600 // with this many subjects, a start does not load them into memory
	for name, c := range map[string]struct {
		key, purge string
		removes    uint64
	}{
		"from lookups": {"s.4.599", "*.4.598", 1},
		"from a scan":  {"s.4.095", "s.*.096", 5}, // the purge scans the subjects in steps, and one step ends at this key
	} {
		runInBubble(t, name, func(t *testing.T) {
			dir := t.TempDir()
			n := startInProcess(t, dir)
			group := must(n.e.EnsureStream(api.StreamConfig{Name: "S", Subjects: []string{"s.>"}})).replica.Group
			for i := range subjects {
				cmd := command.Publish{Time: 1, Subject: fmt.Sprintf("s.%d.%03d", i/1000, i%1000)}
				if err := n.e.order.ProposeLazy(group, nil, cmd.AppendTo(nil)); err != nil {
					t.Fatal(err)
				}
			}
			path := n.e.dir.StoreFile(group)
			n.stop()
			replaceBranchKeys(t, path, `s\.4\.[1-5]\d\d`, c.key)

			n = startInProcess(t, dir)
			must(must2(n.e.Stream("S")).propose((&command.Purge{Subject: c.purge}).AppendTo(nil)))
			time.Sleep(10 * space.Retry)
			synctest.Wait()
			if got := subjects - must2(n.e.Stream("S")).State().Msgs; got != c.removes || n.e.Damage().Repairs != 1 {
				t.Errorf("%d messages are removed after %d repairs, want %d after 1", got, n.e.Damage().Repairs, c.removes)
			}
		})
	}
}

// replaceBranchKeys overwrites the matching keys in the branch pages of a bbolt file.
func replaceBranchKeys(t *testing.T, path, pattern, key string) {
	t.Helper()
	const flagsAt, pageSizeAt, branch = 8, 24, 1
	file, re := must(os.ReadFile(path)), regexp.MustCompile(pattern)
	for page := range slices.Chunk(file, int(binary.NativeEndian.Uint32(file[pageSizeAt:]))) {
		if binary.NativeEndian.Uint16(page[flagsAt:]) == branch {
			copy(page, re.ReplaceAllLiteral(page, []byte(key)))
		}
	}
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
}

// A long removal continues when its stream's file opens again.
func TestSweeperWaitsForDescriptors(t *testing.T) {
	for _, name := range []string{"subjects", "interest"} {
		runInBubble(t, name, func(t *testing.T) {
			var scarce atomic.Bool
			pieces := &noPieces{}
			n := startInProcess(t, t.TempDir(), through(pieces, &pieces.Log), withoutDescriptors(&scarce), func(o *Options) { o.SweepSlice = 7 })
			_, js := n.connect()
			stream := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, Retention: jetstream.InterestPolicy})
			must(stream.CreateConsumer(testContext(t), jetstream.ConsumerConfig{Durable: "A"}))
			must(stream.CreateConsumer(testContext(t), jetstream.ConsumerConfig{Durable: "B", FilterSubject: "s.none"}))
			fillSubjects(t, js, 50)
			s := must2(n.e.Stream("S"))
			if name == "subjects" {
				must(s.propose((&command.Purge{Subject: "s.*.*"}).AppendTo(nil)))
			} else if err := stream.DeleteConsumer(testContext(t), "A"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(space.Retry / 2) // stop halfway between two retries
			if err := s.replica.Checkpoint(); err != nil || !must(s.replica.CloseIdle()) || s.State().Msgs == 0 {
				t.Fatalf("the file is open, or no work is left: %v", err)
			}
			scarce.Store(true)
			pieces.open.Store(true)
			time.Sleep(35 * time.Second)
			scarce.Store(false)
			time.Sleep(3 * space.Retry)
			if left := s.State().Msgs; left != 0 || n.e.life.Failed() {
				t.Errorf("%d messages are left; the engine: %v", left, n.e.life.Err())
			}
		})
	}
}
