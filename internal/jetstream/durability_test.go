package jetstream

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/vfs"
)

// A copy of a running server's store directory is equivalent to what a kill leaves, and must
// recover.
func TestKilled(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	ctx := testContext(t)
	createStream(t, js, jetstream.StreamConfig{Name: "GONE", Subjects: []string{"gone"}})
	publishN(t, js, "gone", 3)
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 100)
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	c := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy}))
	if _, err := js.UpdateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"s", "t"}, Description: "changed"}); err != nil {
		t.Fatal(err)
	}
	publishN(t, js, "t", 100)
	if err := s.DeleteMsg(ctx, 150); err != nil {
		t.Fatal(err)
	}
	for m := range must(c.Fetch(7)).Messages() {
		if err := m.DoubleAck(ctx); err != nil {
			t.Fatal(err)
		}
	}
	n.e.catalog.Pause() // block catalog saves, so that the deleted stream's files stay on disk
	if err := js.DeleteStream(ctx, "GONE"); err != nil {
		t.Fatal(err)
	}
	created := must2(n.e.Stream("S")).Created()

	copied := copyLive(t, dir)
	n.e.catalog.Resume()
	n.crash()

	n = startNode(t, copied)
	_, js = n.connect()
	if names := n.e.Streams(); len(names) != 1 || names[0].Name() != "S" {
		t.Fatalf("streams after the restart: %v", names)
	}
	es := must2(n.e.Stream("S"))
	if st := es.DurableState(); st.Msgs != 199 || st.Last != 200 || st.Deleted != 1 {
		t.Errorf("state %+v", st)
	}
	if cfg := es.Config(); cfg.Description != "changed" || len(cfg.Subjects) != 2 || !es.Created().Equal(created) {
		t.Errorf("configuration %+v, created %v", cfg, es.Created())
	}
	c, err := js.Consumer(ctx, "S", "C")
	if err != nil {
		t.Fatal(err)
	}
	if info := c.CachedInfo(); info.AckFloor.Stream != 7 || info.NumPending != 192 {
		t.Errorf("consumer %+v", info)
	}
	if a, err := js.Publish(ctx, "t", nil); err != nil || a.Sequence != 201 {
		t.Errorf("publish after the restart: %+v, %v", a, err)
	}
	// A new stream of the old name does not see the old one's messages.
	createStream(t, js, jetstream.StreamConfig{Name: "GONE", Subjects: []string{"gone"}})
	if a, err := js.Publish(ctx, "gone", nil); err != nil || a.Sequence != 1 {
		t.Errorf("publish to the stream created again: %+v, %v", a, err)
	}
	testwait.Until(t, "two stream directories are left", func() bool {
		return len(must(os.ReadDir(filepath.Join(copied, "streams")))) == 2
	})
}

// The log stays within its budget although one stream has been idle since the log began, and
// nothing is lost.
func TestLogBudget(t *testing.T) {
	dir := t.TempDir()
	tweak := func(o *Options) { o.SegmentSize, o.WALBudget, o.TableBudget = 256<<10, 1<<20, 512<<10 }
	n := startNode(t, dir, tweak)
	_, js := n.connect()
	ctx := testContext(t)
	createStream(t, js, jetstream.StreamConfig{Name: "IDLE", Subjects: []string{"idle"}})
	publishN(t, js, "idle", 1)
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	data := make([]byte, 16<<10)
	const msgs = 400 // 6.4 MB in total, which is more than the log's budget
	for range msgs {
		if _, err := js.PublishAsync("s", data); err != nil {
			t.Fatal(err)
		}
	}
	<-js.PublishAsyncComplete()
	// The checkpointer finishes some time after the last commit.
	deadline := time.Now().Add(testwait.Patience)
	for n.e.journal.Size() > 3<<20 { // the limit is the log's budget, plus room for later records and the current segment
		if time.Now().After(deadline) {
			t.Fatalf("the log has %d bytes", n.e.journal.Size())
		}
		n.e.checkpointer.Wake()
		time.Sleep(10 * time.Millisecond)
	}
	if n.e.journal.Oldest() == 1 {
		t.Error("the idle stream holds back the first record")
	}
	n.crash()
	n = startNode(t, dir, tweak)
	_, js = n.connect()
	for name, want := range map[string]uint64{"IDLE": 1, "S": msgs} {
		if st := must2(n.e.Stream(name)).DurableState(); st.Msgs != want || st.Last != want {
			t.Errorf("%s after the restart: %+v", name, st)
		}
	}
	if a, err := js.Publish(ctx, "s", nil); err != nil || a.Sequence != msgs+1 {
		t.Errorf("publish after the restart: %+v, %v", a, err)
	}
}

// A clean stop leaves nothing to replay.
func TestCleanEndCheckpoints(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 10)
	n.stop()
	n = startNode(t, dir)
	s := must2(n.e.Stream("S"))
	if s.replica.Holds() != 0 {
		t.Errorf("record %d was replayed", s.replica.Holds())
	}
	if st := s.DurableState(); st.Msgs != 10 {
		t.Errorf("state %+v", st)
	}
}

func TestLocked(t *testing.T) {
	n := startNode(t, t.TempDir())
	_, err := Open(Options{Account: n.srv.Account(), Dir: n.dir})
	if !errors.Is(err, storage.ErrLocked) || !strings.Contains(err.Error(), n.dir) {
		t.Errorf("%v", err)
	}
}

// A store starts although its log is lost. The new log does not restart its LSNs at 1, or its
// records would look already applied.
func TestLostLog(t *testing.T) {
	ctx := testContext(t)
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 10)
	n.stop()
	if err := os.RemoveAll(filepath.Join(dir, "wal")); err != nil {
		t.Fatal(err)
	}
	for start := range 2 {
		n = startNode(t, dir)
		_, js = n.connect()
		if lost := n.e.Damage().LostRecords; start == 0 && lost == 0 {
			t.Error("no records are said to be lost")
		}
		if ack := must(js.Publish(ctx, "s", nil)); ack.Sequence != uint64(11+start) {
			t.Errorf("start %d: sequence %d", start, ack.Sequence)
		}
		n.crash()
	}
	n = startNode(t, dir)
	if st := must2(n.e.Stream("S")).State(); st.Msgs != 12 || st.Last != 12 {
		t.Errorf("%+v", st)
	}
}

// brokenFS fails every sync once it is switched on.
type brokenFS struct {
	vfs.FS
	broken atomic.Bool
}

type brokenFile struct {
	vfs.File
	fs *brokenFS
}

func (f *brokenFS) Open(name string, create bool) (vfs.File, error) {
	file, err := f.FS.Open(name, create)
	return &brokenFile{file, f}, err
}

func (f *brokenFile) Datasync() error {
	if f.fs.broken.Load() {
		return &fs.PathError{Op: "fdatasync", Path: "wal", Err: errors.New("input/output error")}
	}
	return f.File.Datasync()
}

func TestStorageFailure(t *testing.T) { bubble.Test(t, testStorageFailure) }

func testStorageFailure(t *testing.T) {
	disk := &brokenFS{FS: vfs.OS}
	dir := t.TempDir()
	n := startInProcess(t, dir, func(o *Options) { o.FS = disk })
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 3)
	disk.broken.Store(true)
	inbox := must(nc.SubscribeSync(nats.NewInbox()))
	if err := nc.PublishRequest("s", inbox.Subject, nil); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-n.fail:
		if !strings.Contains(err.Error(), "input/output error") {
			t.Errorf("reported %v", err)
		}
	case <-time.After(testwait.Patience):
		t.Fatal("the failure is not reported")
	}
	if m, err := nextMsg(inbox, 50*time.Millisecond); err == nil {
		t.Errorf("answered %q", m.Data)
	}
	// From now on every publish is refused, and none hangs.
	if m, err := nc.RequestWithContext(testContext(t), "s", nil); err != nil || !strings.Contains(string(m.Data), `"error"`) {
		t.Errorf("after the failure: %v, %v", m, err)
	}
	m, err := nc.RequestWithContext(testContext(t), "$JS.API.STREAM.PURGE.S", nil)
	if err != nil || !strings.Contains(string(m.Data), `"error"`) {
		t.Errorf("purge after the failure: %v, %v", m, err)
	}
	n.srv.Account() // stop the node manually, because Close reports the failure again
	ctx := testContext(t)
	if err := n.srv.Shutdown(ctx); err != nil {
		t.Error(err)
	}
	_ = n.e.close(false)
	n.srv = nil
}

// brokenDirFS fails the syncs of one directory.
type brokenDirFS struct {
	vfs.FS
	dir string
}

func (f brokenDirFS) SyncDir(dir string) error {
	if dir == f.dir {
		return &fs.PathError{Op: "sync", Path: dir, Err: syscall.EIO}
	}
	return f.FS.SyncDir(dir)
}

// A failed directory sync while deleting a stream is fatal, like any failed sync.
func TestDeletionFails(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir, func(o *Options) { o.FS = brokenDirFS{vfs.OS, filepath.Join(dir, "streams")} })
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 3)
	n.e.catalog.Pause() // delay the removal of the files, so that the failure comes after the response
	m, err := nc.Request("$JS.API.STREAM.DELETE.S", nil, testwait.Patience)
	n.e.catalog.Resume()
	if err != nil || !strings.Contains(string(m.Data), `"success":true`) {
		t.Fatalf("delete: %v, %v", m, err)
	}
	n.e.housekeeping.Wake()
	select {
	case err := <-n.fail:
		if !errors.Is(err, storage.ErrFailed) || !errors.Is(err, syscall.EIO) {
			t.Errorf("reported %v", err)
		}
	case <-time.After(testwait.Patience):
		t.Fatal("the failure is not reported")
	}
	if err := n.srv.Shutdown(testContext(t)); err != nil {
		t.Error(err)
	}
	_ = n.e.close(false) // the failure has already been reported
	n.srv = nil
}

// lateDirFS fails the syncs of one directory at a moment that the test chooses.
type lateDirFS struct {
	vfs.FS
	dir        string
	under, now chan struct{}
}

func (f *lateDirFS) SyncDir(dir string) error {
	if dir != f.dir {
		return f.FS.SyncDir(dir)
	}
	select {
	case f.under <- struct{}{}:
	default:
	}
	<-f.now
	return &fs.PathError{Op: "sync", Path: dir, Err: syscall.EIO}
}

// Close returns a background failure that happens during the shutdown. No other caller would see
// it, and the store must not look cleanly saved.
func TestFailureWhileClosing(t *testing.T) {
	dir := t.TempDir()
	late := &lateDirFS{FS: vfs.OS, dir: filepath.Join(dir, "streams"), under: make(chan struct{}, 1), now: make(chan struct{})}
	n := startNode(t, dir, func(o *Options) { o.FS = late })
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 3)
	if m, err := nc.Request("$JS.API.STREAM.DELETE.S", nil, testwait.Patience); err != nil || !strings.Contains(string(m.Data), `"success":true`) {
		t.Fatalf("delete: %v, %v", m, err)
	}
	n.e.housekeeping.Wake()
	<-late.under // wait until the housekeeper is removing the stream's files
	if err := n.srv.Shutdown(testContext(t)); err != nil {
		t.Error(err)
	}
	closed := make(chan error, 1)
	go func() { closed <- n.e.Close() }()
	<-n.e.life.Context().Done() // wait until Close has started
	close(late.now)
	if err := <-closed; !errors.Is(err, storage.ErrFailed) || !errors.Is(err, syscall.EIO) {
		t.Errorf("closed with %v", err)
	}
	n.srv = nil
}

func TestIngestAndWatch(t *testing.T) {
	for _, interval := range []time.Duration{0, 20 * time.Millisecond} {
		t.Run(fmt.Sprint(interval), func(t *testing.T) {
			dir := t.TempDir()
			tweak := func(o *Options) { o.SyncInterval = interval }
			n := startNode(t, dir, tweak)
			seen := make(chan struct{}, 1)
			defer n.e.WatchStreams(func() {
				select {
				case seen <- struct{}{}:
				default:
				}
			})()
			cfg := api.StreamConfig{Name: "PLANT", Metadata: map[string]string{MetaIngest: "true"}}
			s, err := n.e.EnsureStream(cfg)
			if err != nil {
				t.Fatal(err)
			}
			if again, err := n.e.EnsureStream(cfg); err != nil || again != s {
				t.Fatalf("once more: %v, %v", again, err)
			}
			<-seen
			grown := make(chan struct{}, 1)
			defer s.Watch(func() {
				select {
				case grown <- struct{}{}:
				default:
				}
			})()
			uid := [16]byte{7}
			in := &command.Ingest{Edge: "E", UID: uid, Incarnation: 1, Base: 1}
			prev := exportdata.Seed(uid, 1, 1)
			type outcome struct {
				pos command.Position
				err error
			}
			results := make(chan outcome, 20)
			for i := range uint64(10) {
				in.First, in.Through = i+1, i+1
				in.PrevChain, in.Chain = prev, [16]byte{byte(i + 1)}
				in.Msgs = []command.IngestMsg{{Seq: i + 1, Time: 5, Subject: "plant.a", Data: fmt.Append(nil, i)}}
				prev = in.Chain
				s.Ingest(in, func(p command.Position, err error) {
					if st := s.DurableState(); interval > 0 && st.Last < p.Through {
						err = errors.Join(err, fmt.Errorf("through %d is acknowledged, %d durable", p.Through, st.Last))
					}
					results <- outcome{p, err}
				})
			}
			in.First, in.Through, in.PrevChain = 12, 12, prev
			in.Msgs[0].Seq = 12
			s.Ingest(in, func(p command.Position, err error) { results <- outcome{p, err} })
			n.e.Kick()
			for i := range uint64(10) {
				if r := <-results; r.err != nil || r.pos.Through != i+1 {
					t.Fatalf("batch %d: %+v, %v", i, r.pos, r.err)
				}
			}
			if r := <-results; !errors.Is(r.err, command.ErrOutOfOrder) || r.pos.Through != 10 {
				t.Fatalf("a batch with a hole: %+v, %v", r.pos, r.err)
			}
			for s.DurableState().Last != 10 {
				select {
				case <-grown:
				case <-time.After(testwait.Patience):
					t.Fatalf("durable: %+v", s.DurableState())
				}
			}
			n.crash()
			n = startNode(t, dir, tweak)
			s = must2(n.e.Stream("PLANT"))
			if p, ok := s.Position("E", uid); !ok || p.Through != 10 || p.Msgs != 10 || len(p.History) != 10 {
				t.Errorf("position after the restart: %+v", p)
			}
			if st := s.DurableState(); st.Msgs != 10 {
				t.Errorf("state after the restart: %+v", st)
			}
		})
	}
}
