package jetstream

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/repair"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/wal"
)

// within fails the test if fn takes so long that it must be deadlocked.
func within(t *testing.T, what string, fn func()) {
	t.Helper()
	stuck := time.AfterFunc(testwait.Patience, func() { panic(what + " does not end") }) // panic instead of failing, because a panic prints the stacks of all goroutines
	defer stuck.Stop()
	fn()
}

// A stream can be deleted while it is being checkpointed.
func TestDeleteDuringCheckpoint(t *testing.T) {
	for _, interval := range []time.Duration{0, 5 * time.Millisecond} {
		t.Run(fmt.Sprint(interval), func(t *testing.T) {
			n := startNode(t, t.TempDir(), func(o *Options) { o.SyncInterval = interval })
			_, js := n.connect()
			ctx := testContext(t)
			for i := range 20 {
				createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
				publishN(t, js, "s", 10)
				s := must2(n.e.Stream("S"))
				checked := make(chan error, 1)
				began := make(chan struct{})
				go func() {
					close(began)
					// Vary the delay in each round, from shorter to longer than a commit takes.
					time.Sleep(time.Duration(i) * 100 * time.Microsecond)
					checked <- s.replica.Checkpoint()
				}()
				<-began
				within(t, "deleting a stream", func() {
					if err := js.DeleteStream(ctx, "S"); err != nil {
						t.Error(err)
					}
					if err := <-checked; err != nil {
						t.Error(err)
					}
				})
			}
		})
	}
}

// Clients can no longer make a stream store its own push consumer's deliveries, but a stream in an
// older store may still do so. Updating such a stream changes the interest in the consumer's
// subject while the stream's lock is held, which must not deadlock.
func TestCaptureOwnDeliveries(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxMsgs: 100})
	publishN(t, js, "s", 3)
	old := must(nc.JetStream(nats.MaxWait(testwait.Patience)))
	if _, err := old.AddConsumer("S", &nats.ConsumerConfig{Durable: "P", DeliverSubject: "out.x", AckPolicy: nats.AckNonePolicy}); err != nil {
		t.Fatal(err)
	}
	s := must2(n.e.Stream("S"))
	take := func(subjects ...string) {
		t.Helper()
		within(t, "updating a stream", func() {
			if err := s.Reconfigure(func(cfg *api.StreamConfig) { cfg.Subjects = subjects }); err != nil {
				t.Error(err)
			}
		})
	}
	take("s", "out.x")
	within(t, "delivering", func() {
		for s.DurableState().Last < 20 {
			time.Sleep(time.Millisecond) // wait while the consumer's deliveries are stored in the stream as new messages
		}
	})
	if _, err := js.UpdateStream(testContext(t), jetstream.StreamConfig{Name: "S", Subjects: []string{"s", "out.x"}, MaxMsgs: 99}); err != nil {
		t.Errorf("such a stream cannot be edited: %v", err)
	}
	take("s")
	take("s", "out.x")
	within(t, "deleting a stream", func() {
		if err := js.DeleteStream(testContext(t), "S"); err != nil {
			t.Error(err)
		}
	})
}

// A push consumer delivers to a subject that a stream stores. While the log cannot take those
// messages, the consumer pauses, and its deliveries do not pile up in memory.
func TestDeliveriesWaitForTheLog(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "A", Subjects: []string{"a"}})
	createStream(t, js, jetstream.StreamConfig{Name: "B", Subjects: []string{"b"}})
	publishN(t, js, "a", 10)
	stuck := make(chan struct{})
	n.e.async.Add(lifecycle.QueueLimit+1, func() { <-stuck }) // fill and block the queue of the server's own publishes, as a publish that waits for the disk would
	old := must(nc.JetStream(nats.MaxWait(testwait.Patience)))
	if _, err := old.AddConsumer("A", &nats.ConsumerConfig{Durable: "P", DeliverSubject: "b", AckPolicy: nats.AckNonePolicy}); err != nil {
		t.Fatal(err)
	}
	s := must2(n.e.Stream("A"))
	for range 20 { // give the consumer many chances to deliver, none of which it may take
		s.serving().Delivery.Hold("P")() // holding and releasing the consumer wakes the delivery goroutine
		if q := n.e.async.Bytes(); q != lifecycle.QueueLimit+1 {
			t.Errorf("%d bytes are queued", q)
			break
		}
		time.Sleep(time.Millisecond)
	}
	close(stuck)
	b := must2(n.e.Stream("B"))
	within(t, "storing what was delivered", func() {
		for b.DurableState().Msgs < 10 || n.e.async.Bytes() != 0 {
			time.Sleep(time.Millisecond)
		}
	})
}

// An oversized message is either stored or refused. It never stops the process, either at once or
// at the next checkpoint or start.
func TestOversize(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	ctx := testContext(t)
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	ids := []string{strings.Repeat("i", 40_000), strings.Repeat("i", 40_001), "short"}
	publish := func(first uint64, dup bool) {
		t.Helper()
		for i, id := range ids {
			ack, err := js.Publish(ctx, "s", nil, jetstream.WithMsgID(id))
			if err != nil {
				t.Fatal(err)
			}
			if ack.Sequence != first+uint64(i) || ack.Duplicate != dup {
				t.Errorf("id of %d bytes: %+v", len(id), ack)
			}
		}
	}
	publish(1, false)
	publish(1, true)
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	s, err := n.e.EnsureStream(api.StreamConfig{Name: "PLANT", Metadata: map[string]string{MetaIngest: "true"}})
	if err != nil {
		t.Fatal(err)
	}
	uid := [16]byte{7}
	for _, subj := range []string{"", strings.Repeat("a", 40_000), "a b", "a..b"} {
		in := &command.Ingest{
			Edge: "E", UID: uid, Incarnation: 1, Base: 1, First: 1, Through: 2, PrevChain: exportdata.Seed(uid, 1, 1),
			Msgs: []command.IngestMsg{{Seq: 1, Subject: "good"}, {Seq: 2, Subject: subj}},
		}
		res := make(chan error, 1)
		s.Ingest(in, func(_ command.Position, err error) { res <- err })
		n.e.Kick()
		select {
		case err := <-res:
			if err == nil {
				t.Errorf("subject %.10q was taken", subj)
			}
		case err := <-n.fail:
			t.Fatalf("subject %.10q: the storage failed: %v", subj, err)
		}
	}
	if st := s.DurableState(); st.Last != 0 {
		t.Errorf("a part of a refused batch was stored: %+v", st)
	}
	n.crash()
	n = startNode(t, dir)
	_, js = n.connect()
	publish(1, true)
}

// A stream info request with deleted_details reads no messages, so a damaged message does not make
// it fail. The damaged message is listed as deleted once it has been found and dropped.
func TestDeletedDetailsOverDamage(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	ctx := testContext(t)
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	for _, data := range []string{"one", "two", "three", "damage this message", "five"} {
		must(js.Publish(ctx, "s", []byte(data)))
	}
	if err := s.DeleteMsg(ctx, 2); err != nil {
		t.Fatal(err)
	}
	n.stop()
	files := must(filepath.Glob(filepath.Join(dir, "streams", "*", "msgs.db")))
	b := must(os.ReadFile(files[0]))
	if !bytes.Contains(b, []byte("damage this")) {
		t.Fatal("nothing to damage")
	}
	if err := os.WriteFile(files[0], bytes.ReplaceAll(b, []byte("damage this"), []byte("DAMAGE THIS")), 0o600); err != nil {
		t.Fatal(err)
	}
	n = startNode(t, dir)
	_, js = n.connect()
	s = must(js.Stream(ctx, "S"))
	deleted := func() string {
		st := must(s.Info(ctx, jetstream.WithDeletedDetails(true))).State
		if len(st.Deleted) != st.NumDeleted {
			t.Fatalf("%d are deleted, listed are %v", st.NumDeleted, st.Deleted)
		}
		return fmt.Sprint(st.Deleted)
	}
	if got := deleted(); got != "[2]" {
		t.Errorf("deleted are %v", got)
	}
	if m, err := s.GetMsg(ctx, 4); err == nil {
		t.Errorf("a damaged message: %q", m.Data)
	}
	testwait.Until(t, "it is given up", func() bool { return must2(n.e.Stream("S")).State().Msgs == 3 })
	if got := deleted(); got != "[2 4]" {
		t.Errorf("deleted are %v", got)
	}
}

// A message that is damaged on disk blocks nothing: publishes, removals, limits and consumers still
// work.
func TestDamagedMessage(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	ctx := testContext(t)
	cfg := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, MaxMsgs: 4}
	s := createStream(t, js, cfg)
	cfg.Name, cfg.Subjects, cfg.MaxMsgs, cfg.Retention = "I", []string{"i.*"}, -1, jetstream.InterestPolicy
	i := createStream(t, js, cfg)
	for _, name := range []string{"C", "D"} {
		must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: name, AckPolicy: jetstream.AckExplicitPolicy}))
		must(i.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: name, AckPolicy: jetstream.AckExplicitPolicy}))
	}
	for _, data := range []string{"one", "damage this message", "three"} {
		must(js.Publish(ctx, "s.a", []byte(data)))
		must(js.Publish(ctx, "i.a", []byte(data)))
	}
	n.stop()
	files := must(filepath.Glob(filepath.Join(dir, "streams", "*", "msgs.db")))
	if len(files) != 2 {
		t.Fatal(files)
	}
	for _, f := range files {
		b := must(os.ReadFile(f))
		if !bytes.Contains(b, []byte("damage this")) {
			t.Fatal("nothing to damage")
		}
		b = bytes.ReplaceAll(b, []byte("damage this"), []byte("DAMAGE THIS"))
		if err := os.WriteFile(f, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	n = startNode(t, dir)
	_, js = n.connect()
	// Consumers skip the damaged message.
	var got []string
	for m := range must(must(js.Consumer(ctx, "S", "C")).Fetch(2)).Messages() {
		got = append(got, string(m.Data()))
	}
	if fmt.Sprint(got) != "[one three]" {
		t.Errorf("delivered %q", got)
	}
	// A request for the message gets an error.
	var apiErr *jetstream.APIError
	// The message is dropped soon, and is then not found.
	if _, err := must(js.Stream(ctx, "S")).GetMsg(ctx, 2); !errors.As(err, &apiErr) ||
		!strings.Contains(apiErr.Description, "message 2 is damaged") && apiErr.ErrorCode != jetstream.JSErrCodeMessageNotFound {
		t.Errorf("get of a damaged message: %v", err)
	}
	// A publish that expects a last sequence on the damaged message's subject succeeds, because
	// that check does not read the message.
	must(js.Publish(ctx, "s.a", []byte("four"), jetstream.WithExpectLastSequencePerSubject(3)))
	for k := range 4 {
		must(js.Publish(ctx, "s.a", fmt.Append(nil, k)))
	}
	st := must2(n.e.Stream("S")).State()
	if st.Msgs != 4 || st.First != 5 {
		t.Errorf("%+v", st)
	}
	if err := must(js.Stream(ctx, "I")).DeleteConsumer(ctx, "C"); err != nil {
		t.Error(err)
	}
	select {
	case err := <-n.fail:
		t.Error(err)
	default:
	}
}

// A consumer is deleted, and a memory consumer with the same name is created. After a restart, the
// deleted consumer must not reappear.
func TestConsumerReplacedByMemory(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	ctx := testContext(t)
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy}))
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	if err := s.DeleteConsumer(ctx, "C"); err != nil {
		t.Fatal(err)
	}
	must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy, MemoryStorage: true}))
	n.stop()
	n = startNode(t, dir)
	if k := must2(n.e.Stream("S")).NumConsumers(); k != 0 {
		t.Errorf("%d consumers", k)
	}
}

// A stream may go offline just before its checkpoint starts. That is not a storage failure.
func TestCheckpointOfStreamTakenOffline(t *testing.T) {
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 10)
	old := must2(n.e.Stream("S"))
	n.e.applier.mu.Lock()
	n.e.applier.takeOffline(old, &storage.CorruptError{Reason: "test"}, nil)
	n.e.applier.mu.Unlock()
	n.awaitRepair("S", old)
	if old.replica.Holds() == 0 {
		t.Fatal("there is nothing to checkpoint")
	}
	if err := n.e.checkpointer.Checkpoint(old.replica); err != nil {
		t.Fatal(err)
	}
	if st := must2(n.e.Stream("S")).State(); st.Msgs != 10 {
		t.Fatalf("%+v", st)
	}
}

// stateBacking is a store whose State method first runs a callback. The test uses the callback to
// call State on the enclosing filestore.Store at that exact moment.
type stateBacking struct {
	filestore.Backing
	asked func()
}

func (b *stateBacking) State() storage.State {
	if fn := b.asked; fn != nil {
		b.asked = nil
		fn()
		b.asked = fn
	}
	return b.Backing.State()
}

// Calling State on a store while its file is being closed returns the current state, and not an
// outdated one.
func TestStateWhileResting(t *testing.T) {
	n := startNode(t, t.TempDir())
	o := n.e.stores.fileOptions(77, true)
	open, asked := o.Open, 0
	var f *filestore.Store
	o.Open = func(dir string, o msgstore.Options) (filestore.Backing, error) {
		st, err := open(dir, o)
		b := &stateBacking{Backing: st}
		b.asked = func() {
			if asked++; f.State().Last != 1 {
				t.Error("the state is that of before the file was opened")
			}
		}
		return b, err
	}
	f = filestore.New(o)
	must(f.Append(storage.Message{Subject: "s"}))
	if rested := must(f.Rest()); !rested || asked == 0 {
		t.Fatalf("rested %v, asked %d times", rested, asked)
	}
	if err := f.Destroy(); err != nil {
		t.Fatal(err)
	}
}

// A failed write stops the process, even if the error also looks like damage.
func TestFailureIsNoDamage(t *testing.T) {
	err := fmt.Errorf("open: %w: %w", storage.ErrFailed, syscall.EIO)
	if repair.IsDamage(err) || !repair.IsDamage(syscall.EIO) || !repair.IsDamage(&storage.CorruptError{}) {
		t.Error("failures and damage are not told apart")
	}
}

// refusing is a log that refuses the first few calls of ProposeLazy for lack of space.
type refusing struct {
	ordering.Log
	left atomic.Int32 // the number of records still to refuse
}

func (p *refusing) ProposeLazy(g storage.GroupID, tag any, parts ...[]byte) error {
	if p.left.Add(-1) >= 0 {
		return wal.ErrNoSpace
	}
	return p.Log.ProposeLazy(g, tag, parts...)
}

// Messages expire even if the log had no space for the first expiry record and the stream is
// otherwise idle.
func TestExpiryIsTriedAgain(t *testing.T) { bubble.Test(t, testExpiryIsTriedAgain) }

func testExpiryIsTriedAgain(t *testing.T) {
	p := &refusing{}
	n := startInProcess(t, t.TempDir(), through(p, &p.Log))
	p.left.Store(1)
	s := must(n.e.EnsureStream(api.StreamConfig{Name: "S", Subjects: []string{"s"}, Storage: api.FileStorage, MaxAge: 200 * time.Millisecond}))
	s.serving().Intake.Publish([]byte("s"), nil, nil, []byte("x"))
	n.e.Kick()
	testwait.Until(t, "the message is stored", func() bool { return s.DurableState().Last == 1 })
	testwait.Until(t, "the message expires", func() bool { return s.DurableState().Msgs == 0 })
	if p.left.Load() >= 0 {
		t.Error("nothing was refused")
	}
}

// When a stream republishes into a stream that is slow to store messages, memory use stays bounded,
// because the publishers wait.
func TestRepublishedWaits(t *testing.T) { bubble.Test(t, testRepublishedWaits) }

func testRepublishedWaits(t *testing.T) {
	n := startInProcess(t, t.TempDir())
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "SLOW", Subjects: []string{"slow"}})
	createStream(t, js, jetstream.StreamConfig{
		Name: "FAST", Subjects: []string{"fast"}, Storage: jetstream.MemoryStorage, MaxMsgs: 1,
		RePublish: &jetstream.RePublish{Source: "fast", Destination: "slow"},
	})
	slow := must2(n.e.Stream("SLOW"))
	synctest.Wait()          // wait for the checkpointer's first pass, which would otherwise undo the Pause
	n.e.checkpointer.Pause() // as if checkpoints did not keep up
	const msgs, size = 400, 64 << 10
	published := make(chan error, 1)
	conn := must(n.srv.InProcessConn()) // use a raw connection: nats.go would wait while holding a mutex, which stops synctest's fake clock
	defer func() { _ = conn.Close() }()
	go func() { _, _ = io.Copy(io.Discard, conn) }()
	go func() {
		_, err := io.WriteString(conn, `CONNECT {"verbose":false}`+"\r\n")
		pub := fmt.Appendf(nil, "PUB fast %d\r\n%s\r\n", size, make([]byte, size))
		for i := 0; i < msgs && err == nil; i++ {
			_, err = conn.Write(pub)
		}
		published <- err
	}()
	testwait.Until(t, "the queue is full", n.e.async.Full)
	synctest.Wait()
	if q := n.e.async.Bytes(); q > lifecycle.QueueLimit+2*size {
		t.Errorf("%d bytes are queued", q)
	}
	n.e.checkpointer.Resume()
	if err := <-published; err != nil {
		t.Error(err)
	}
	testwait.Until(t, "all of it arrives", func() bool { return slow.State().Msgs == msgs })
}
