package jetstream

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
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
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/spill"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/wal"
)

// ruin overwrites a database file after its first pages.
func ruin(t *testing.T, path string) {
	t.Helper()
	f := must(os.OpenFile(path, os.O_RDWR, 0))
	defer f.Close()
	size := must(f.Stat()).Size()
	zero := make([]byte, 4096)
	for off := int64(2 * 4096); off < size; off += 4096 {
		must(f.WriteAt(zero, off))
	}
}

func errorCode(err error) int {
	if ae, ok := errors.AsType[*jetstream.APIError](err); ok {
		return int(ae.ErrorCode)
	}
	return 0
}

// A stream whose files cannot be repaired responds that it is offline, and keeps its files and its
// log records. It recovers completely when the files are restored. Other streams are not affected.
func TestQuarantine(t *testing.T) {
	ctx := testContext(t)
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	for _, s := range []string{"A", "B"} {
		createStream(t, js, jetstream.StreamConfig{Name: s, Subjects: []string{strings.ToLower(s)}})
		publishN(t, js, strings.ToLower(s), 300)
	}
	sa := must(js.Stream(ctx, "A"))
	must(sa.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy}))
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	publishN(t, js, "a", 5) // these messages are only in the log, not in the stream's file
	a, _ := n.e.Stream("A")
	path := n.e.dir.StoreFile(a.replica.Group)
	n.crash()
	good := must(os.ReadFile(path))
	ruin(t, path)
	bad := must(os.ReadFile(path))

	for start := range 2 {
		n = startNode(t, dir, func(o *Options) {
			o.salvage = func(string) (msgstore.RepairReport, error) {
				return msgstore.RepairReport{}, &os.PathError{Op: "read", Path: path, Err: syscall.EIO}
			}
		})
		_, js = n.connect()
		if _, err := js.Publish(ctx, "a", nil); errorCode(err) != 10194 {
			t.Fatalf("start %d: publish: %v", start, err)
		}
		if _, err := js.Stream(ctx, "A"); errorCode(err) != 10194 {
			t.Fatalf("start %d: info: %v", start, err)
		}
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "A", Subjects: []string{"other"}}); errorCode(err) != 10194 {
			t.Fatalf("start %d: create: %v", start, err)
		}
		if ack := must(js.Publish(ctx, "b", nil)); ack.Sequence != uint64(301+start) {
			t.Fatalf("start %d: the other stream has sequence %d", start, ack.Sequence)
		}
		if st := n.e.Damage(); st.Quarantines != 1 || st.Repairs != 0 {
			t.Fatalf("start %d: %+v", start, st)
		}
		if down := n.e.OfflineStreams(); len(down) != 1 || down[0].Name != "A" || !down[0].Quarantined {
			t.Fatalf("start %d: %+v", start, down)
		}
		// The offline stream's records are moved to its spill file, so that the log can be trimmed
		// as usual.
		testwait.Until(t, "its records are parked", func() bool {
			records, whole := 0, true // whole becomes false if the scan finds an unreadable part, as it can while the spill file is being written
			_, err := spill.Scan(filepath.Join(filepath.Dir(path), spill.FileName), func(*wal.Record, uint32) error { records++; return nil }, func(spill.Gap) { whole = false })
			return err == nil && whole && records >= 5 && n.e.repairs.Of(a.replica.Group).Holds() == 0
		})
		if now := must(os.ReadFile(path)); string(now) != string(bad) {
			t.Fatal("its file has been touched")
		}
		if err := n.e.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		n.stop()
	}
	if err := os.WriteFile(path, good, 0o600); err != nil {
		t.Fatal(err)
	}
	n = startNode(t, dir)
	_, js = n.connect()
	s, ok := n.e.Stream("A")
	if !ok || s.State().Msgs != 305 || s.State().Last != 305 {
		t.Fatalf("after its file was restored: %+v", s.State())
	}
	c := must(js.Consumer(ctx, "A", "C"))
	if info := must(c.Info(ctx)); info.NumPending != 305 {
		t.Fatalf("%+v", info)
	}
	n.stop()
	if _, err := os.Stat(filepath.Join(filepath.Dir(path), spill.FileName)); !errors.Is(err, os.ErrNotExist) {
		t.Fatal("what was parked is there though it has been checkpointed")
	}
}

// A stream that cannot be repaired can be deleted.
func TestDeleteQuarantined(t *testing.T) {
	ctx := testContext(t)
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "A", Subjects: []string{"a"}})
	publishN(t, js, "a", 3)
	a, _ := n.e.Stream("A")
	path := n.e.dir.StoreFile(a.replica.Group)
	n.stop()
	ruin(t, path)
	n = startNode(t, dir, func(o *Options) {
		o.salvage = func(string) (msgstore.RepairReport, error) { return msgstore.RepairReport{}, syscall.EIO }
	})
	_, js = n.connect()
	defer n.e.applier.watchers.watchDelete(a.replica.Group, func() { // runs just before the response
		if n.e.repairs.Of(a.replica.Group) != nil {
			t.Error("the deletion is announced while the name is taken")
		}
	})()
	if err := js.DeleteStream(ctx, "A"); err != nil {
		t.Fatal(err)
	}
	createStream(t, js, jetstream.StreamConfig{Name: "A", Subjects: []string{"a"}})
	if ack := must(js.Publish(ctx, "a", nil)); ack.Sequence != 1 {
		t.Fatalf("sequence %d", ack.Sequence)
	}
	testwait.Until(t, "its files go", func() bool {
		_, err := os.Stat(filepath.Dir(path))
		return errors.Is(err, os.ErrNotExist)
	})
}

// Damage found at run time takes a stream offline for the duration of the repair. Acknowledged
// messages that were only in the log are recovered, and the damage is reported.
func TestDamageAtRunTime(t *testing.T) {
	ctx := testContext(t)
	dir := t.TempDir()
	var saved atomic.Pointer[[]byte]
	answered, answer := context.WithCancel(ctx)
	defer answer()
	n := startNode(t, dir, func(o *Options) {
		o.salvage = func(dir string) (msgstore.RepairReport, error) {
			<-answered.Done() // delay the repair until the stream update below has its response; after the repair it would get a different error
			path := filepath.Join(dir, msgstore.FileName)
			return msgstore.RepairReport{File: path, Lost: []storage.Span{{First: 1990, Last: 1991}}, Quarantined: "there"},
				os.WriteFile(path, *saved.Load(), 0o600)
		}
	})
	nc, js := n.connect()
	events := must(nc.SubscribeSync(api.AdvisoryStreamDamagedSubject + ".>"))
	for _, s := range []string{"A", "B"} {
		createStream(t, js, jetstream.StreamConfig{Name: s, Subjects: []string{strings.ToLower(s)}})
	}
	publishN(t, js, "a", 2000)
	c := must(must(js.Stream(ctx, "A")).CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy}))
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	publishN(t, js, "a", 5)
	a, _ := n.e.Stream("A")
	path := n.e.dir.StoreFile(a.replica.Group)
	b := must(os.ReadFile(path))
	saved.Store(&b)
	ruin(t, path) // the open store's memory map sees this write through the page cache

	// Applying this update finds the damage.
	up := must(js.Stream(ctx, "A")).CachedInfo().Config
	up.MaxMsgs = 100
	_, err := js.UpdateStream(ctx, up)
	answer()
	if code := errorCode(err); err != nil && code != 10194 {
		t.Fatalf("update: %v", err)
	}
	n.awaitRepair("A", nil)
	s, _ := n.e.Stream("A")
	if s == a || s.UID() != a.UID() {
		t.Fatal("not rebuilt")
	}
	testwait.Until(t, "the limit is kept", func() bool { return s.State().Msgs == 100 }) // the update was in the log, so it is applied after the repair
	if st := s.State(); st.Last != 2005 {
		t.Fatalf("%+v", st)
	}
	if ack := must(js.Publish(ctx, "a", []byte("next"))); ack.Sequence != 2006 {
		t.Fatalf("sequence %d", ack.Sequence)
	}
	if m := must(c.Next(jetstream.FetchMaxWait(testwait.Patience))); must(m.Metadata()).Sequence.Stream != 1906 && must(m.Metadata()).Sequence.Stream != 1907 {
		t.Fatalf("delivered %d", must(m.Metadata()).Sequence.Stream)
	}
	ev := must(events.NextMsg(testwait.Patience))
	var adv api.StreamDamagedAdvisory
	if err := json.Unmarshal(ev.Data, &adv); err != nil {
		t.Fatal(err)
	}
	if adv.Type != api.AdvisoryStreamDamaged || adv.Stream != "A" || adv.LostMsgs != 2 || fmt.Sprint(adv.Lost) != "[{1990 1991}]" || adv.Quarantined {
		t.Fatalf("%+v", adv)
	}
	if st := n.e.Damage(); st.Repairs != 1 || st.LostMsgs != 2 || st.Quarantines != 0 {
		t.Fatalf("%+v", st)
	}
	if got := s.Lost(0); fmt.Sprint(got) != "[{1990 1991}]" {
		t.Fatalf("lost are %v", got)
	}
	must(js.Publish(ctx, "b", nil))
	n.stop()
	n = startNode(t, dir)
	s, _ = n.e.Stream("A")
	if st := s.State(); st.Msgs != 100 || st.Last != 2006 {
		t.Fatalf("after a restart: %+v", st)
	}
	if got := s.Lost(0); fmt.Sprint(got) != "[{1990 1991}]" {
		t.Fatalf("lost are %v after a restart", got)
	}
}

// failingAppend is a store whose Append reports damage on demand.
type failingAppend struct {
	*msgstore.Store
	fails func(storage.Message) bool
}

func (s failingAppend) Append(m storage.Message) (uint64, error) {
	if s.fails(m) {
		return 0, &storage.CorruptError{Reason: "test"}
	}
	return s.Store.Append(m)
}

// If applying a publish finds damage, the publish is not refused, because its message is stored
// after the repair.
func TestPublishThatMeetsDamage(t *testing.T) {
	var fails atomic.Bool
	n := startNode(t, t.TempDir(), func(o *Options) {
		o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
			s, err := msgstore.Open(dir, o)
			if err != nil {
				return nil, err
			}
			return failingAppend{s, func(storage.Message) bool { return fails.CompareAndSwap(true, false) }}, nil
		}
	})
	nc, js := n.connect()
	must(n.e.EnsureStream(api.StreamConfig{Name: "S", Subjects: []string{"s"}, AllowBatchPublish: true}))
	for i, c := range []struct{ reply, want string }{{"plain", `{"stream":"S","seq":1}`}, {"fast.b.10.fail.1.2.$FI", ""}} {
		s := must2(n.e.Stream("S"))
		answers := must(nc.SubscribeSync(c.reply))
		fails.Store(true)
		if err := errors.Join(nc.PublishRequest("s", c.reply, nil), nc.Flush()); err != nil {
			t.Fatal(err)
		}
		n.awaitRepair("S", s)
		// Once this second publish is acknowledged, any response to the earlier publish has arrived
		// too.
		if ack := must(js.Publish(testContext(t), "s", nil)); ack.Sequence != uint64(2*i+2) {
			t.Errorf("%s: the next message is at %d", c.reply, ack.Sequence)
		}
		got := ""
		for queued, _, _ := answers.Pending(); queued > 0; queued-- {
			got += string(must(answers.NextMsg(testwait.Patience)).Data)
		}
		if got != c.want {
			t.Errorf("%s is answered %q, want %q", c.reply, got, c.want)
		}
	}
}

// A stream that is deleted during its repair is removed with its files, and no repair is reported.
func TestDeleteDuringRepair(t *testing.T) {
	for _, file := range []string{"open", "closed"} {
		t.Run(file, func(t *testing.T) {
			begun := make(chan struct{})
			n := startNode(t, t.TempDir(), func(o *Options) {
				if file == "open" {
					o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
						s, err := msgstore.Open(dir, o)
						return slowRepair{s, begun, nil}, err
					}
					return
				}
				o.salvage = func(dir string) (msgstore.RepairReport, error) {
					begun <- struct{}{}
					for range 200 { // if the files were removed too early, that would happen during this loop
						if _, err := os.Stat(dir); err != nil {
							break
						}
						time.Sleep(time.Millisecond)
					}
					return msgstore.Salvage(dir, msgstore.SalvageOptions{})
				}
			})
			_, js := n.connect()
			createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
			publishN(t, js, "s", 10)
			if err := n.e.Checkpoint(); err != nil {
				t.Fatal(err)
			}
			s := must2(n.e.Stream("S"))
			n.e.applier.mu.Lock()
			n.e.applier.takeOffline(s, &storage.CorruptError{Reason: "test"}, nil)
			n.e.applier.mu.Unlock()
			<-begun
			if err := js.DeleteStream(testContext(t), "S"); err != nil {
				t.Fatal(err)
			}
			gone := func() bool {
				_, err := os.Stat(n.e.dir.Stream(s.replica.Group))
				return errors.Is(err, os.ErrNotExist)
			}
			testwait.Until(t, "its files go", gone)
			testwait.Until(t, "they are closed", func() bool { open, _ := openFiles(n.e.dir.Streams()); return open == 0 })
			n.stop()
			if !gone() {
				t.Error("its files are back")
			}
			if st := n.e.Damage(); st != (DamageStats{}) {
				t.Errorf("%+v", st)
			}
		})
	}
}

// failingCheckpoint is a store whose next checkpoint reports damage on demand.
type failingCheckpoint struct {
	*msgstore.Store
	fails *atomic.Bool
}

func (s failingCheckpoint) Checkpoint() error {
	if s.fails.CompareAndSwap(true, false) {
		return &storage.CorruptError{Reason: "test"}
	}
	return s.Store.Checkpoint()
}

// If the checkpoint during shutdown finds damage, Close still leaves no file open, because the next
// engine may run in the same process.
func TestDamageAtClose(t *testing.T) {
	var fails atomic.Bool
	dir := t.TempDir()
	n := startNode(t, dir, func(o *Options) {
		o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) {
			s, err := msgstore.Open(dir, o)
			if err != nil {
				return nil, err
			}
			return failingCheckpoint{s, &fails}, nil
		}
	})
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 10)
	fails.Store(true)
	n.stop()
	if open, ok := openFiles(dir); ok && open != 0 {
		t.Fatalf("%d files are open", open)
	}
	n = startNode(t, dir)
	if st := must2(n.e.Stream("S")).State(); st.Msgs != 10 {
		t.Errorf("%+v", st)
	}
}

// A publish to a stream that recovery has found damaged gets exactly one error response.
func TestRefusedOnceAfterStart(t *testing.T) {
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	n.e.catalog.Pause() // keep the catalog from being saved, so that only the log records the stream's creation
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	image := copyLive(t, n.dir)
	n.e.catalog.Resume()
	n.stop()
	for _, dir := range must(filepath.Glob(filepath.Join(image, "streams", "*"))) {
		if err := os.WriteFile(filepath.Join(dir, msgstore.FileName), bytes.Repeat([]byte("ruin"), 1<<14), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	users := []broker.User{{Name: "any"}, {Name: "worker", Password: "p", Permissions: &broker.Permissions{Responses: &broker.ResponsePermission{}}}}
	n = startNodeOn(t, image, broker.Options{Host: "127.0.0.1", Port: -1, Users: users, NoAuthUser: "any"}, func(o *Options) {
		o.salvage = func(string) (msgstore.RepairReport, error) { return msgstore.RepairReport{}, syscall.EIO }
	})
	nc, _ := n.connect()
	answers := must(nc.SubscribeSync("answers"))
	if err := errors.Join(nc.PublishRequest("s", "answers", nil), nc.Flush()); err != nil {
		t.Fatal(err)
	}
	if got, _, err := answers.Pending(); got != 1 || err != nil {
		t.Errorf("%d answers, %v", got, err)
	}

	// Here a responder's reply goes to the offline stream's subject, and has a reply subject of its
	// own. It also gets exactly one error response.
	worker := must(nats.Connect(n.srv.ClientURL(), nats.UserInfo("worker", "p"), nats.Timeout(testwait.Patience)))
	defer worker.Close()
	work := must(worker.SubscribeSync("work"))
	if err := errors.Join(worker.Flush(), nc.PublishRequest("work", "s", nil)); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(worker.PublishRequest(must(nextMsg(work, testwait.Patience)).Reply, "answers", nil), worker.Flush(), nc.Flush()); err != nil {
		t.Fatal(err)
	}
	if got, _, err := answers.Pending(); got != 2 || err != nil {
		t.Errorf("%d answers with the response's, %v", got, err)
	}
}
