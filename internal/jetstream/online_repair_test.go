package jetstream

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/repair"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// spoil destroys the pages that hold the text in a stream's open file.
func spoil(t *testing.T, path, text string) {
	t.Helper()
	b := must(os.ReadFile(path))
	f := must(os.OpenFile(path, os.O_RDWR, 0))
	const page = 8192 // msgstore's page size
	n := 0
	for off := 0; off+page <= len(b); off += page {
		if bytes.Contains(b[off:off+page], []byte(text)) {
			must(f.WriteAt(bytes.Repeat([]byte{0x5A}, page), int64(off)))
			n++
		}
	}
	if err := f.Close(); err != nil || n == 0 {
		t.Fatalf("%d pages, %v", n, err)
	}
}

// A stream whose message pages are destroyed keeps working. Limits, deletions and purges still
// remove messages, and the file is repaired concurrently. A full purge needs no repair.
func TestRemovalOverDestroyedPages(t *testing.T) {
	ctx := testContext(t)
	for _, what := range []string{"limits", "limits, a large file", "delete", "purge", "purge all"} {
		t.Run(what, func(t *testing.T) {
			dir := t.TempDir()
			n := startNode(t, dir, func(o *Options) {
				if strings.HasSuffix(what, "a large file") {
					o.longRepair = 1
				}
			})
			_, js := n.connect()
			str := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s", "t"}, MaxMsgs: 500})
			c := must(str.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy}))
			for i := range 500 {
				mark := "fine"
				if i >= 20 && i < 60 {
					mark = "SPOILED"
				}
				must(js.PublishAsync("s", []byte(mark+strings.Repeat("x", 400))))
			}
			<-js.PublishAsyncComplete()
			if err := n.e.Checkpoint(); err != nil {
				t.Fatal(err)
			}
			s := must2(n.e.Stream("S"))
			spoil(t, n.e.dir.StoreFile(s.replica.Group), "SPOILED")
			last := uint64(500)
			repaired := true
			switch what {
			case "limits", "limits, a large file":
				for range 30 {
					last = must(js.Publish(ctx, "t", nil)).Sequence
				}
			case "delete":
				if err := str.DeleteMsg(ctx, 40); err != nil {
					t.Fatal(err)
				}
			case "purge":
				if err := str.Purge(ctx, jetstream.WithPurgeSequence(50)); err != nil {
					t.Fatal(err)
				}
			case "purge all":
				if err := str.Purge(ctx); err != nil {
					t.Fatal(err)
				}
				repaired = false
			}
			if repaired {
				testwait.Until(t, "the file is repaired", func() bool { return n.e.Damage().Repairs == 1 && s.replica.Repair.Holds() == 0 })
			}
			if now, ok := n.e.Stream("S"); !ok || now != s {
				t.Fatal("the stream did not go on")
			}
			if seq := must(js.Publish(ctx, "t", nil)).Sequence; seq != last+1 {
				t.Errorf("sequence %d", seq)
			}
			if err := n.e.Checkpoint(); err != nil {
				t.Fatal(err)
			}
			st := s.State()
			pending := must(c.Info(ctx)).NumPending
			if got := st.Msgs; pending != got {
				t.Errorf("%d messages pending of %d", pending, got)
			}
			if !repaired && st.Msgs != 1 || n.e.Damage().Repairs > 1 || len(n.e.OfflineStreams()) > 0 {
				t.Errorf("%+v, %+v", st, n.e.Damage())
			}
			for seen := uint64(0); seen < st.Msgs; seen++ {
				m, err := c.Next(jetstream.FetchMaxWait(testwait.Patience))
				if err != nil {
					t.Fatalf("after %d of %d: %v", seen, st.Msgs, err)
				}
				if bytes.Contains(m.Data(), []byte("SPOILED")) && what == "purge all" {
					t.Error("what was destroyed is back")
				}
			}
			n.stop()
			n = startNode(t, dir)
			if again := must2(n.e.Stream("S")).State(); again != st || n.e.Damage().Repairs != 0 {
				t.Errorf("after a restart: %+v, was %+v", again, st)
			}
			if _, err := os.Stat(n.e.dir.StoreFile(s.replica.Group)); err != nil {
				t.Error(err)
			}
		})
	}
}

// slowRepair is a store whose repair runs until it is cancelled or the test lets it finish.
type slowRepair struct {
	*msgstore.Store
	begun chan struct{}
	end   chan struct{}
}

func (s slowRepair) Repair(ctx context.Context, alone func(step func() error) error) (msgstore.RepairReport, error) {
	s.begun <- struct{}{}
	select {
	case <-ctx.Done():
		return msgstore.RepairReport{}, ctx.Err()
	case <-s.end:
	}
	return s.Store.Repair(ctx, alone)
}

// A stream keeps serving during a long repair, until the log or the memtables grow too large. Then
// it goes offline, so that other streams need not wait, and loses nothing.
func TestLongRepairMakesWay(t *testing.T) {
	const msgs = 500
	for _, test := range []struct {
		name    string
		pressed bool
	}{{"idle", false}, {"pressed", true}} {
		t.Run(test.name, func(t *testing.T) {
			ctx := testContext(t)
			begun, end := make(chan struct{}, 2), make(chan struct{})
			n := startNode(t, t.TempDir(), func(o *Options) {
				o.longRepair = 1
				o.SegmentSize, o.WALBudget = 128<<10, 1<<20
				o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
					s, err := msgstore.Open(dir, o)
					if err != nil {
						return nil, err
					}
					return slowRepair{s, begun, end}, nil
				}
			})
			_, js := n.connect()
			str := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
			createStream(t, js, jetstream.StreamConfig{Name: "OTHER", Subjects: []string{"o"}})
			for i := range msgs {
				mark := "fine"
				if i >= 20 && i < 60 {
					mark = "SPOILED"
				}
				must(js.PublishAsync("s", []byte(mark+strings.Repeat("x", 400))))
			}
			<-js.PublishAsyncComplete()
			if err := n.e.Checkpoint(); err != nil {
				t.Fatal(err)
			}
			s := must2(n.e.Stream("S"))
			spoil(t, n.e.dir.StoreFile(s.replica.Group), "SPOILED")
			if err := str.DeleteMsg(ctx, 40); err != nil {
				t.Fatal(err)
			}
			<-begun
			if seq := must(js.Publish(ctx, "s", []byte("meanwhile"))).Sequence; seq != msgs+1 {
				t.Fatalf("sequence %d", seq)
			}
			others := 0
			if test.pressed {
				for range 5 { // publish five times the log's budget to another stream
					for range 100 {
						must(js.PublishAsync("o", make([]byte, 10<<10)))
						others++
					}
					<-js.PublishAsyncComplete()
				}
				<-begun // wait until the repair has restarted, this time with the stream offline
				if down := n.e.OfflineStreams(); len(down) != 1 || down[0].Name != "S" {
					t.Fatalf("%+v", down)
				}
				testwait.Until(t, "the log does without it", func() bool {
					n.e.checkpointer.Wake()
					return n.e.journal.Size() <= n.e.o.WALBudget
				})
			}
			close(end)
			testwait.Until(t, "the file is repaired", func() bool {
				now, ok := n.e.Stream("S")
				return n.e.Damage().Repairs == 1 && ok && now.replica.Repair.Holds() == 0
			})
			n.awaitRepair("S", nil)
			now := must2(n.e.Stream("S"))
			if !test.pressed && now != s {
				t.Error("the stream did not go on")
			}
			lost := n.e.Damage().LostMsgs
			if st := now.State(); st.Last != msgs+1 || st.Msgs+lost != msgs || lost == 0 || lost > 60 {
				t.Errorf("%+v, lost %d", st, lost)
			}
			if m := must(str.GetMsg(ctx, msgs+1)); string(m.Data) != "meanwhile" {
				t.Errorf("message %d is %q", m.Sequence, m.Data)
			}
			if st := must2(n.e.Stream("OTHER")).State(); st.Msgs != uint64(others) {
				t.Errorf("others: %+v", st)
			}
			n.stop()
		})
	}
}

// A long repair that keeps the log from being trimmed is cancelled, even if the other streams are
// so busy that the checkpointer always has one of them to checkpoint.
func TestLongRepairMakesWayForBusy(t *testing.T) {
	begun, end := make(chan struct{}, 2), make(chan struct{})
	var busy atomic.Pointer[func()] // called after each checkpoint
	n := startNode(t, t.TempDir(), func(o *Options) {
		o.longRepair = 1
		o.SegmentSize, o.WALBudget = 128<<10, 1<<20
		o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
			s, err := msgstore.Open(dir, o)
			if err != nil {
				return nil, err
			}
			return busyStore{slowRepair{s, begun, end}, &busy}, nil
		}
	})
	_, js := n.connect()
	str := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	createStream(t, js, jetstream.StreamConfig{Name: "OTHER", Subjects: []string{"o"}})
	for range 100 {
		must(js.Publish(testContext(t), "s", []byte("SPOILED"+strings.Repeat("x", 400))))
	}
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	s, other := must2(n.e.Stream("S")), must2(n.e.Stream("OTHER"))
	spoil(t, n.e.dir.StoreFile(s.replica.Group), "SPOILED")
	if err := str.DeleteMsg(testContext(t), 40); err != nil {
		t.Fatal(err)
	}
	<-begun
	testwait.Until(t, "the log is kept", func() bool { return s.replica.Repair.Holds() != 0 })
	more := func() {
		p := proposal.NewPublish(other.acc, nil)
		head := command.AppendPublishHead(nil, time.Now().UnixNano(), 0, "o", 0)
		if err := n.e.order.Propose(other.replica.Group, p, head, make([]byte, 1000)); err == nil {
			_ = n.e.order.Commit()
		}
	}
	busy.Store(&more)
	defer busy.Store(nil)
	for range 60 {
		must(js.Publish(testContext(t), "o", make([]byte, 10<<10)))
	}
	n.e.checkpointer.Wake()
	testwait.Until(t, "the stream is taken out of service", func() bool { return len(n.e.OfflineStreams()) == 1 })
	busy.Store(nil)
	close(end)
	testwait.Until(t, "the file is repaired", func() bool { return n.e.Damage().Repairs == 1 && len(n.e.OfflineStreams()) == 0 })
	if st := must2(n.e.Stream("OTHER")).State(); st.Msgs < 61 {
		t.Errorf("others: %+v", st)
	}
}

// busyStore is a store that calls a function after each checkpoint.
type busyStore struct {
	slowRepair
	then *atomic.Pointer[func()]
}

func (s busyStore) Checkpoint() error {
	err := s.slowRepair.Checkpoint()
	if then := s.then.Load(); then != nil {
		(*then)()
	}
	return err
}

// Messages that are intact but unreachable through a damaged index are not dropped. The stream
// keeps them, and a consumer waits for the repair.
func TestHiddenMessagesAreFound(t *testing.T) {
	ctx := testContext(t)
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	str := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	const msgs = 3000
	for range msgs {
		must(js.PublishAsync("s", bytes.Repeat([]byte("x"), 400)))
	}
	<-js.PublishAsyncComplete()
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	s := must2(n.e.Stream("S"))
	blurBranches(t, n.e.dir.StoreFile(s.replica.Group))
	// A request for a message that the damaged index hides fails at most once. Then the message is
	// found.
	for told := false; ; told = true {
		m, err := str.GetMsg(ctx, msgs-1)
		if err == nil && m.Sequence == msgs-1 {
			break
		}
		if !strings.HasSuffix(fmt.Sprint(err), repair.RetryText) {
			t.Fatalf("after %v: %v", told, err)
		}
		testwait.Until(t, "the file is repaired", func() bool { return n.e.Damage().Repairs > 0 })
	}
	c := must(str.CreateConsumer(ctx, jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy}))
	next := uint64(1)
	for next <= msgs {
		batch, err := c.Fetch(500, jetstream.FetchMaxWait(testwait.Patience))
		if err != nil {
			t.Fatal(err)
		}
		had := next
		for m := range batch.Messages() {
			if seq := must(m.Metadata()).Sequence.Stream; seq != next {
				t.Fatalf("sequence %d, want %d", seq, next)
			}
			next++
		}
		if next == had {
			t.Fatalf("nothing comes after %d: %v", next-1, batch.Error())
		}
	}
	testwait.Until(t, "the repair is counted", func() bool { return n.e.Damage().Repairs > 0 })
	if st, d := s.State(), n.e.Damage(); st.Msgs != msgs || d.LostMsgs != 0 {
		t.Errorf("%+v, %+v", st, d)
	}
}

// blurBranches zeroes the second half of the keys in each branch page of an open bbolt file, so
// that searches end in the wrong leaf.
func blurBranches(t *testing.T, path string) {
	t.Helper()
	b := must(os.ReadFile(path))
	f := must(os.OpenFile(path, os.O_RDWR, 0))
	const page = 8192 // msgstore's page size
	n := 0
	for off := 0; off+page <= len(b); off += page {
		// page layout: id, flags (1: branch), count, 16-byte elements, then 8-byte keys
		id, flags := binary.LittleEndian.Uint64(b[off:]), binary.LittleEndian.Uint16(b[off+8:])
		count := int(binary.LittleEndian.Uint16(b[off+10:]))
		if id != uint64(off/page) || flags != 1 || count < 16 || 16+24*count > page {
			continue
		}
		must(f.WriteAt(make([]byte, 4*count), int64(off+16+16*count+4*count)))
		n++
	}
	if err := f.Close(); err != nil || n == 0 {
		t.Fatalf("%d branch pages, %v", n, err)
	}
}

// A consumer whose messages are unreadable resumes by itself when the file is repaired.
func TestDeliveryGoesOnAfterRepair(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	const msgs = 500
	for i := range msgs {
		mark := "fine"
		if i >= 20 && i < 60 {
			mark = "SPOILED"
		}
		must(js.PublishAsync("s", []byte(mark+strings.Repeat("x", 400))))
	}
	<-js.PublishAsyncComplete()
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	s := must2(n.e.Stream("S"))
	spoil(t, n.e.dir.StoreFile(s.replica.Group), "SPOILED")
	sub := must(must(nc.JetStream()).SubscribeSync("s", nats.AckNone(), nats.BindStream("S")))
	for last := uint64(0); last < msgs; {
		m, err := sub.NextMsg(testwait.Patience)
		if err != nil {
			t.Fatalf("behind %d of %d: %v; %+v", last, msgs, err, n.e.Damage())
		}
		last = must(m.Metadata()).Sequence.Stream
	}
	testwait.Until(t, "the repair is counted", func() bool { return n.e.Damage().Repairs > 0 })
	if d := n.e.Damage(); d.Repairs != 1 {
		t.Errorf("%+v", d)
	}
}

// Two goroutines find the same damage. It is repaired only once, even if the second goroutine
// reports it after the repair has finished.
func TestLateFindingStartsNoRepair(t *testing.T) {
	n := startNode(t, t.TempDir())
	s := must(n.e.EnsureStream(api.StreamConfig{Name: "S"}))
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	meet := func() error {
		return s.replica.File().With(func(filestore.Backing) error { return &storage.CorruptError{Reason: "test"} })
	}
	for want := range uint64(2) { // two rounds, to show that damage found after a repair does start a new repair
		late := meet()
		testwait.Until(t, "the file is repaired", func() bool { return n.e.Damage().Repairs == want+1 && !s.replica.Repair.Running() })
		if err := n.e.repairer.contain(s.replica, late); err != nil || s.replica.Repair.Running() || n.e.Damage().Repairs != want+1 {
			t.Fatalf("the repair is repeated: %v, %+v", err, n.e.Damage())
		}
	}
}
