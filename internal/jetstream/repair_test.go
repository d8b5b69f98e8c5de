package jetstream

import (
	"bytes"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/repair"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// A repair that finds the disk full finishes when there is space. Until then the stream responds
// with "insufficient resources", and its records are moved from the log to a spill file.
func TestRepairWaitsForRoom(t *testing.T) {
	ctx := testContext(t)
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 5)
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	path := n.e.dir.StoreFile(must2(n.e.Stream("S")).replica.Group)
	good := must(os.ReadFile(path))
	publishN(t, js, "s", 3) // these messages are only in the log, not in the stream's file
	n.crash()
	ruin(t, path)
	var room atomic.Bool
	n = startNode(t, dir, func(o *Options) {
		o.FS = steadyFS{vfs.OS}
		o.salvage = func(string) (msgstore.RepairReport, error) {
			if !room.Load() {
				return msgstore.RepairReport{}, &os.PathError{Op: "write", Path: path, Err: syscall.ENOSPC}
			}
			return msgstore.RepairReport{File: path}, os.WriteFile(path, good, 0o600)
		}
	})
	_, js = n.connect()
	if _, err := js.Publish(ctx, "s", nil); errorCode(err) != 10023 {
		t.Fatalf("publish: %v", err)
	}
	if _, err := js.Stream(ctx, "S"); errorCode(err) != 10023 {
		t.Fatalf("info: %v", err)
	}
	if down := n.e.OfflineStreams(); len(down) != 1 || down[0].Quarantined || n.e.Damage().Quarantines != 0 {
		t.Fatalf("%+v", down)
	}
	d := n.e.repairs.Find(accounts.StreamID{Account: broker.GlobalAccount, Name: "S"})
	testwait.Until(t, "its records are parked", func() bool { return d.Holds() == 0 })
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	room.Store(true)
	n.e.space.OnLog(false)
	n.awaitRepair("S", nil)
	if ack := must(js.Publish(ctx, "s", nil)); ack.Sequence != 9 {
		t.Fatalf("sequence %d", ack.Sequence)
	}
	if st := must2(n.e.Stream("S")).State(); st.Msgs != 9 {
		t.Fatalf("%+v", st)
	}
	n.stop()
	n = startNode(t, dir)
	if st := must2(n.e.Stream("S")).State(); st.Msgs != 9 {
		t.Fatalf("after a restart: %+v", st)
	}
}

// steadyFS hides any disk space that other processes free, because that would restart a waiting
// repair.
type steadyFS struct{ vfs.FS }

func (steadyFS) Free(string) (int64, error) { return 1 << 30, nil }

// A repair uses the open store's state in memory. So it loses only the damaged messages, not the
// other contents of the damaged pages.
func TestRepairOfOpenStore(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 500)
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	publishN(t, js, "s", 20) // these messages are only in the log, not in the stream's file
	old := must2(n.e.Stream("S"))
	// Destroy both of bbolt's meta pages. Once the file is closed, a salvage could then not find
	// the root of the tree, so only a repair of the open store can recover everything.
	f := must(os.OpenFile(n.e.dir.StoreFile(old.replica.Group), os.O_RDWR, 0))
	must(f.WriteAt(make([]byte, 2*4096), 0))
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	n.e.applier.mu.Lock()
	n.e.applier.takeOffline(old, &storage.CorruptError{Reason: "test"}, nil)
	n.e.applier.mu.Unlock()
	n.awaitRepair("S", old)
	if st := must2(n.e.Stream("S")).State(); st.Msgs != 520 || st.Last != 520 {
		t.Fatalf("%+v", st)
	}
	if d := n.e.Damage(); d.Repairs != 1 || d.LostMsgs != 0 {
		t.Fatalf("%+v", d)
	}
}

// No background work starts after Close, which would not wait for it.
func TestNothingBeginsAfterClose(t *testing.T) {
	n := startNode(t, t.TempDir())
	n.stop()
	if n.e.life.Go(func() { t.Error("it began") }) {
		t.Error("it was let begin")
	}
}

// urgentRefusing is a log that refuses the first few calls of ProposeUrgent for lack of space.
type urgentRefusing struct {
	ordering.Log
	left atomic.Int32 // the number of records still to refuse
}

func (p *urgentRefusing) ProposeUrgent(g storage.GroupID, tag any, parts ...[]byte) error {
	if p.left.Add(-1) >= 0 {
		return wal.ErrNoSpace
	}
	return p.Log.ProposeUrgent(g, tag, parts...)
}

// A damaged message is dropped even if the log had no space for the first attempt.
func TestGivingUpIsTriedAgain(t *testing.T) { bubble.Test(t, testGivingUpIsTriedAgain) }

func testGivingUpIsTriedAgain(t *testing.T) {
	dir := t.TempDir()
	n := startInProcess(t, dir)
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	for _, data := range []string{"one", "damage this message", "three"} {
		must(js.Publish(testContext(t), "s", []byte(data)))
	}
	path := n.e.dir.StoreFile(must2(n.e.Stream("S")).replica.Group)
	n.stop()
	b := must(os.ReadFile(path))
	if err := os.WriteFile(path, bytes.ReplaceAll(b, []byte("damage this"), []byte("DAMAGE THIS")), 0o600); err != nil {
		t.Fatal(err)
	}
	p := &urgentRefusing{}
	n = startInProcess(t, dir, through(p, &p.Log))
	p.left.Store(1)
	s := must2(n.e.Stream("S"))
	if _, err := s.replica.Store.Load(2); err == nil {
		t.Fatal("it is not damaged")
	}
	testwait.Until(t, "it is given up", func() bool { return s.State().Msgs == 2 })
	if p.left.Load() >= 0 {
		t.Error("nothing was refused")
	}
	testwait.Until(t, "it is forgotten", func() bool { return len(n.e.repairs.Found.Messages()) == 0 })
}

// A file with more than repair.MaxMessages damaged messages is repaired as a whole.
func TestManyDamagedMessages(t *testing.T) {
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 3)
	old := must2(n.e.Stream("S"))
	f := old.replica.Store.(*filestore.Store)
	testwait.Until(t, "the file is repaired", func() bool {
		for i := range uint64(repair.MaxMessages + 1) { // these messages are not really damaged, so the housekeeper just forgets the reports
			n.e.stores.foundDamage(f, 1000+i, &storage.CorruptError{Reason: "test"})
		}
		return n.e.Damage().Repairs > 0
	})
	if st := must2(n.e.Stream("S")).State(); st.Msgs != 3 {
		t.Fatalf("%+v", st)
	}
}

// The housekeeper has fetched a damage report before a repair of that file ended. The stale report
// must not start another repair.
func TestFindingIsRepairedOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startInProcess(t, t.TempDir())
		f := must(n.e.EnsureStream(api.StreamConfig{Name: "S"})).replica.File()
		n.e.stores.foundDamage(f, 0, &storage.CorruptError{Reason: "test"})
		synctest.Wait()
		n.e.repairer.repairFile(f)
		synctest.Wait()
		if got := n.e.Damage().Repairs; got != 1 {
			t.Errorf("%d repairs, want 1", got)
		}
	})
}

// A stream without a checkpoint whose file is destroyed is rebuilt from the log. Replay starts from
// its first configuration, not its current one.
func TestRepairBeforeFirstCheckpoint(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	cfg := jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxMsgs: 100, Discard: jetstream.DiscardNew, FirstSeq: 50}
	createStream(t, js, cfg)
	publishN(t, js, "s", 30)
	if err := n.e.stores.saveCatalog(); err != nil {
		t.Fatal(err)
	}
	cfg.MaxMsgs = 10
	must(js.UpdateStream(testContext(t), cfg))
	if err := n.e.stores.saveCatalog(); err != nil {
		t.Fatal(err)
	}
	s := must2(n.e.Stream("S"))
	want, path := s.State(), n.e.dir.StoreFile(s.replica.Group)
	n.crash()
	b := must(os.ReadFile(path)) // the stream has had no checkpoint, so its file contains no messages yet
	if err := os.WriteFile(path, bytes.Repeat([]byte{0xA5}, len(b)), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		n = startNode(t, dir)
		n.awaitRepair("S", nil)
		s = must2(n.e.Stream("S"))
		if st := s.State(); st != want {
			t.Fatalf("%+v, was %+v", st, want)
		}
		if c := s.Config(); c.MaxMsgs != cfg.MaxMsgs {
			t.Fatalf("%+v", c)
		}
		n.stop()
	}
}

// slowSyncFS calls a function before each sync of a file.
type slowSyncFS struct {
	vfs.FS
	before func()
}

type slowSyncFile struct {
	vfs.File
	before func()
}

func (f slowSyncFS) Open(name string, create bool) (vfs.File, error) {
	file, err := f.FS.Open(name, create)
	return slowSyncFile{file, f.before}, err
}

func (f slowSyncFile) Datasync() error {
	f.before()
	return f.File.Datasync()
}

// A repair that ends while the engine is closing does not block Close.
func TestRepairEndsWhileClosing(t *testing.T) {
	var n *node
	var old *Stream
	var ready atomic.Bool // set once n and old have been assigned
	begun := lifecycle.NewSignal()
	n = startNode(t, t.TempDir(), func(o *Options) {
		o.SyncInterval = time.Hour // defer the log's syncs, so that Close has something left to sync
		o.FS = slowSyncFS{vfs.OS, func() {
			if !ready.Load() {
				return
			}
			select {
			case <-n.e.life.Done():
				testwait.Until(t, "the stream is back", func() bool { s, ok := n.e.Stream("S"); return ok && s != old })
				n.e.applier.mu.Lock() // a repaired stream needs this lock to come online
				defer n.e.applier.mu.Unlock()
			default:
			}
		}}
		o.salvage = func(string) (msgstore.RepairReport, error) {
			begun.Wake()
			<-n.e.life.Done()
			return msgstore.RepairReport{}, nil
		}
	})
	_, js := n.connect()
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	must(s.CreateConsumer(testContext(t), jetstream.ConsumerConfig{Durable: "C"}))
	publishN(t, js, "s", 10)
	old = must2(n.e.Stream("S"))
	if err := old.replica.File().Install(); err != nil { // make the file permanent now, because the fake salvage creates none
		t.Fatal(err)
	}
	ready.Store(true)
	n.e.applier.mu.Lock()
	n.e.applier.takeOffline(old, &storage.CorruptError{Reason: "test"}, nil)
	n.e.applier.mu.Unlock()
	<-begun // wait until the repair runs: it would not begin once the engine is closing
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.stop()
	}()
	select {
	case <-done:
	case <-time.After(testwait.Patience):
		t.Fatal("closing does not come to its end")
	}
}
