package jetstream

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/space"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/replication"
)

func TestReplicatedSnapshot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{FirstSeq: 10})
		a, b, c := g.found()
		c.join() // c gets a snapshot of a stream that has no log entries yet
		r := b.r
		b.attach(nil)
		a.addConsumer(jetstream.ConsumerConfig{Durable: "C"})
		a.put("one", "two")
		a.expectNext("one", true)

		b.check(g.receive(r).Discard())
		if _, err := r.Receive(t.Context(), bytes.NewBufferString("short")); err == nil {
			t.Fatal("a broken snapshot was accepted")
		}
		b.expectDirs(1)
		snap := g.receive(r)
		image := copyLive(t, b.dir)
		b.check(snap.Discard())
		b.restart(false, func() { b.dir = image })
		if b.expectDirs(1); b.r.Saved() != 0 {
			t.Fatal("a restart installed the snapshot")
		}

		b.join()
		b.expectDirs(1)
		if used, want := b.e.Total().Store, a.e.Total().Store; used != want {
			t.Errorf("usage %d, want %d", used, want)
		}
		if b.restart(false); b.r.Saved() != snap.Index() {
			t.Fatalf("index %d after a crash, want %d", b.r.Saved(), snap.Index())
		}
		g.elect(b)
		b.expectNext("two", true)
		g.expectEqual(2)
	})
}

// In whatever way a replica finds damage in its file, it stops, and a snapshot then restores all
// messages.
func TestReplicatedDamage(t *testing.T) {
	const text = "the damaged message"
	for name, find := range map[string]func(*peer){
		"start": func(p *peer) { file := p.file(); p.restart(true, func() { ruin(p.t, file) }) },
		"directory gone": func(p *peer) {
			p.restart(true, func() { p.check(os.RemoveAll(p.e.dir.Streams())) })
		},
		"scrub":  func(*peer) { time.Sleep(2 * time.Hour) },
		"digest": func(p *peer) { _, _, _ = p.r.Digest() },
		"ship":   func(p *peer) { _, _ = p.g.transfer(p.r, p.g.peers[2].r) },
		"apply": func(p *peer) {
			p.g.leader.addConsumer(jetstream.ConsumerConfig{Durable: "D", FilterSubject: "s.b", DeliverPolicy: jetstream.DeliverLastPolicy})
		},
		"batch get": func(p *peer) {
			p.g.elect(p)
			if m := must(nextMsg(p.send(directPrefix+"S", `{"seq":1,"batch":5}`), testwait.Patience)); m.Header.Get("Status") != "500" {
				p.t.Errorf("the reader got %q, %v", m.Data, m.Header)
			}
		},
		"consumer": func(p *peer) {
			p.g.elect(p)
			if m := must(nextMsg(p.send(nextPrefix+"S.C", `{"batch":5}`), testwait.Patience)); len(m.Data) > 0 {
				p.t.Errorf("the consumer skipped to %q", m.Data)
			}
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g := newTrio(t, api.StreamConfig{AllowDirect: true})
			a, b, _ := g.found()
			a.addConsumer(jetstream.ConsumerConfig{Durable: "C"})
			must(a.js.Publish(testContext(t), "s.b", []byte(text)))
			a.put("two")
			file := b.file()
			b.restart(true, func() { b.flipText(file, text) })
			started := b.r
			must(started.Applied())
			find(b)
			g.elect(a)
			if _, err := b.r.Applied(); !errors.Is(err, storage.ErrCorrupt) || b.r.Stream() != nil || b.r == started && !b.damaged.Load() {
				t.Fatalf("Applied: %v; log told: %v", err, b.damaged.Load())
			}
			if _, err := b.js.Stream(testContext(t), "S"); errorCode(err) != 10008 {
				t.Errorf("a request for the damaged stream: %v", err)
			}
			a.put("three")
			b.join()
			b.expectDirs(1)
			g.elect(b)
			b.expectNext(text, true)
			g.expectEqual(3)
		})
	}
}

// If a replica finds data that a newer version wrote, neither a snapshot nor a salvage lets it
// continue past that data.
func TestReplicatedNewerVersion(t *testing.T) {
	for name, meet := range map[string]func(a, b *peer) error{
		"command": func(a, b *peer) error {
			return b.r.Apply([]replication.Entry{{Index: a.g.index + 1, Commands: [][]byte{publishRecord("s.a"), {255}}}})
		},
		"rules": func(a, b *peer) error {
			var buf bytes.Buffer
			mark := storage.KV{Key: catalog.KeyReplica, Value: []byte(`{"uid":"AQAAAAAAAAAAAAAAAAAAAA==","rules":255}`)}
			a.check(msgstore.ShipFrom(a.t.Context(), &buf, a.r.Stream().replica.Store, 9, []storage.KV{mark}))
			_, err := b.r.Receive(a.t.Context(), &buf)
			return err
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g := newTrio(t, api.StreamConfig{})
			a, b, _ := g.found()
			a.put("one")
			g.expectEqual(1)
			met := meet(a, b)
			_, received := g.transfer(a.r, b.r)
			for i, err := range []error{met, received, b.r.Salvage()} {
				if !errors.Is(err, storage.ErrFormat) {
					t.Errorf("step %d returned %v", i, err)
				}
			}
			b.restart(true) // the failed steps have not changed the replica's files, so it works again after a restart
			g.expectEqual(1)
		})
	}
}

// A snapshot has been received completely, but its Raft index has not been written to its files
// yet. If meta.db is then lost, those files must not be mistaken for a new replica.
func TestReplicatedUnfinishedSnapshot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a, b, _ := g.found()
		must(a.js.Publish(testContext(t), "s.a", nil))
		var buf bytes.Buffer
		a.check(msgstore.ShipFrom(t.Context(), &buf, a.r.Stream().replica.Store, 0, nil))
		b.restart(true, b.loseMeta, func() { must(msgstore.Receive(t.Context(), &buf, b.e.dir.Stream(99), msgstore.ReceiveOptions{})) })
		g.expectEqual(1)
	})
}

func TestReplicatedSalvage(t *testing.T) {
	for name, tc := range map[string]struct {
		harm func(p *peer, file string)
		next string
		msgs uint64
	}{
		"message":   {func(p *peer, file string) { p.flipText(file, "the first message") }, "two", 2},
		"file":      {func(p *peer, file string) { p.check(os.Remove(file)) }, "three", 1},
		"directory": {func(p *peer, file string) { p.check(os.RemoveAll(filepath.Dir(file))) }, "three", 1},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g := newTrio(t, api.StreamConfig{})
			a, b, c := g.found()
			a.addConsumer(jetstream.ConsumerConfig{Durable: "C"})
			a.put("the first message", "two")
			file := a.file()
			a.restart(true, func() { tc.harm(a, file) })
			if _, _, err := a.r.Digest(); err == nil {
				t.Fatal("no damage found")
			}
			a.check(a.r.Salvage())
			if lost := a.e.Damage().LostMsgs; lost != 3-tc.msgs {
				t.Errorf("%d messages reported lost", lost)
			}
			a.restart(false)
			g.elect(a)
			if ack := a.put("three"); ack.Sequence != 3 {
				t.Fatalf("the stream continues at %d", ack.Sequence)
			}
			a.expectNext(tc.next, true)
			b.join()
			c.join()
			g.expectEqual(tc.msgs)
		})
	}
}

func TestReplicatedNames(t *testing.T) {
	inBothStorages(t, func(t *testing.T, kind api.StorageType) {
		g := newTrio(t, api.StreamConfig{Storage: kind})
		a, b, _ := g.found()
		other := g.spec
		other.UID[0]++
		taken := func(_ any, err error) {
			t.Helper()
			if !errors.Is(err, ErrNameTaken) {
				t.Fatalf("got %v, want ErrNameTaken", err)
			}
		}
		a.put("one")
		b.restart(true, b.loseMeta)
		if must(b.e.CreateReplica(g.spec)) != b.r || !b.r.Spec().Created.Equal(g.spec.Created) || b.r.Stream().Leading() {
			t.Fatal("the directory did not restore the replica")
		}
		g.expectEqual(1)
		taken(b.e.CreateReplica(other))
		taken(b.e.CreateLocal(g.spec))

		deleted := false
		b.r.Stream().OnDelete(func() { deleted = true })
		b.join()
		if b.check(b.r.Remove()); !deleted || b.e.Total().Streams != 0 {
			t.Fatal("the replica remains")
		}
		b.expectDirs(0)
		must(b.e.CreateLocal(other))
		b.restart(true)
		if s := must(b.e.CreateLocal(other)); s.Replicated() || !s.Leading() || b.r != nil {
			t.Fatal("the local stream does not serve")
		}
		taken(b.e.CreateLocal(g.spec))
		taken(b.e.CreateReplica(other))
	})
}

// convert turns the local stream of peer a into a replica, and starts the replicated log from it.
func (g *trio) convert(a *peer) {
	a.attach(must(a.e.Replicate(must2(a.e.Stream("S")))))
	g.index = must(a.r.Applied())
	g.elect(a)
}

func TestReplicateKeepsState(t *testing.T) {
	inBothStorages(t, func(t *testing.T, kind api.StorageType) {
		g := newTrio(t, api.StreamConfig{Storage: kind})
		a, b, c := g.peers[0], g.peers[1], g.peers[2]
		must(a.e.CreateLocal(g.spec))
		a.restart(true)
		a.addConsumer(jetstream.ConsumerConfig{Durable: "C"})
		a.put("one", "two")
		a.expectNext("one", true)
		g.convert(a)
		a.put("three")
		b.join()
		c.join()
		g.elect(b)
		a.restart(false, a.loseMeta) // lose meta.db; the local log still has the records of the unreplicated stream, which must not bring that stream back
		if !b.put("two").Duplicate {
			t.Error("a message id was lost")
		}
		b.expectNext("two", true)
		g.expectEqual(3)
		a.check(a.r.Remove())
		if a.restart(false, a.loseMeta); len(a.e.Streams()) != 0 {
			t.Error("the local stream is back")
		}
	})
}

// The node crashes during the conversion of a local stream, after the store was marked as a replica
// but before the catalog was updated. The restart must treat the stream as a replica.
func TestReplicateInterrupted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a := g.peers[0]
		s := must(a.e.CreateLocal(g.spec))
		a.put("one")
		a.check(errors.Join(a.e.placer.prepare(s), a.e.placer.quiesce(s)))
		must(a.e.placer.mark(s))
		a.check(a.e.order.Propose(s.replica.Group, nil, publishRecord("s.late")))
		a.check(a.e.order.Commit())
		if a.restart(false); a.r == nil || a.r.Stream().State().Msgs != 1 {
			t.Fatal("the restart did not find the replica with its one message")
		}
	})
}

func TestReplicateKeepsAges(t *testing.T) {
	inBothStorages(t, func(t *testing.T, kind api.StorageType) {
		g := newTrio(t, api.StreamConfig{Storage: kind, MaxAge: time.Hour})
		a := g.peers[0]
		must(a.e.CreateLocal(g.spec))
		a.put("one")
		time.Sleep(time.Hour - time.Second)
		g.convert(a)
		g.peers[1].join()
		g.peers[2].join()
		g.expectEqual(1)
		time.Sleep(2 * time.Second)
		g.expectEqual(0)
	})
}

// If the conversion of a local stream to a replica finds the disk full, it can be repeated. The
// stream can also be deleted meanwhile, to free space.
func TestReplicateWithoutRoom(t *testing.T) {
	for _, then := range []string{"repeat", "delete"} {
		runInBubble(t, then, func(t *testing.T) {
			g := newTrio(t, api.StreamConfig{})
			a, disk := g.peers[0], &reluctantDisk{resume: make(chan struct{})}
			close(disk.resume)
			a.tweak = append(a.tweak, func(o *Options) { o.openStore = disk.open })
			a.restart(true)
			s := must(a.e.CreateLocal(g.spec))
			a.put("one")
			cancel := s.WatchRole(func() { disk.full.Store(true) })
			if _, err := a.e.Replicate(s); !space.IsFull(err) {
				t.Errorf("the conversion returned %v", err)
			}
			cancel()
			defer disk.full.Store(false)
			if then == "delete" {
				a.check(a.e.RemoveLocal(g.spec.Account, "S"))
				a.expectDirs(0)
				return
			}
			disk.full.Store(false)
			time.Sleep(time.Minute)
			if g.convert(a); a.put("two").Sequence != 2 {
				t.Error("a message was lost")
			}
			if a.e.RemoveLocal(g.spec.Account, "S") == nil {
				t.Error("RemoveLocal claims to have removed a replica")
			}
		})
	}
}

// Publishes that are in flight while a local stream is converted to a replica get correct
// responses.
func TestReplicateUnderLoad(t *testing.T) {
	inBothStorages(t, func(t *testing.T, kind api.StorageType) {
		g := newTrio(t, api.StreamConfig{Storage: kind})
		a := g.peers[0]
		intake := must(a.e.CreateLocal(g.spec)).serving().Intake
		answers := must(a.nc.SubscribeSync("answers"))
		synctest.Wait()
		const n = 2000
		publish := func() {
			intake.Publish([]byte("s.a"), []byte("answers"), nil, nil)
			a.e.AfterRead()
		}
		publish()
		go func() {
			for range n - 2 {
				publish()
			}
		}()
		g.convert(a)
		publish()
		stored := uint64(0)
		for range n {
			if m := must(nextMsg(answers, testwait.Patience)); !bytes.Contains(m.Data, []byte("10008")) {
				stored++
			}
		}
		if got := a.r.Stream().State().Msgs; got != stored || stored == 0 || stored == n {
			t.Fatalf("%d of %d messages acknowledged, %d stored", stored, n, got)
		}
	})
}

// A follower's memtable stays within the memory budget. A full disk neither damages the follower's
// replica nor keeps it from applying a purge.
func TestReplicatedFollowerRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a, b, _ := g.found()
		disk := &reluctantDisk{resume: make(chan struct{})}
		b.tweak = append(b.tweak, func(o *Options) { o.TableBudget, o.openStore = 16<<10, disk.open })
		b.restart(true)
		flood := func() {
			must(a.js.Publish(testContext(t), "s.a", make([]byte, 200<<10)))
			synctest.Wait()
		}
		if flood(); !b.r.Busy() {
			t.Error("the follower takes entries although its checkpoint hangs")
		}
		close(disk.resume)
		if synctest.Wait(); b.r.Busy() || b.r.Saved() == 0 {
			t.Fatal("no checkpoint has freed the table")
		}

		disk.full.Store(true)
		flood()
		time.Sleep(time.Minute)
		if err := b.r.Save(); !space.IsFull(err) || !b.e.Full() || b.r.Busy() {
			t.Fatalf("on a full disk: Save %v, full %v, busy %v", err, b.e.Full(), b.r.Busy())
		}
		must(nextMsg(a.send(apiPrefix+"STREAM.PURGE.S", ""), testwait.Patience))
		g.expectEqual(0)
		disk.full.Store(false)
		if time.Sleep(time.Minute); b.e.Full() || b.e.checkpointer.TableBytes() > 16<<10 {
			t.Fatal("the follower has not recovered by itself")
		}
	})
}

// reluctantDisk delays checkpoints until the channel resume is closed, and fails them while it
// simulates a full disk.
type reluctantDisk struct {
	resume chan struct{}
	full   atomic.Bool
}

type reluctantStore struct {
	*msgstore.Store
	disk *reluctantDisk
}

func (d *reluctantDisk) open(dir string, o msgstore.Options) (filestore.Backing, error) {
	s, err := msgstore.Open(dir, o)
	return reluctantStore{s, d}, err
}

func (s reluctantStore) Checkpoint() error {
	if <-s.disk.resume; s.disk.full.Load() {
		return syscall.ENOSPC
	}
	return s.Store.Checkpoint()
}

// A checkpoint includes either all commands of a Raft entry or none of them. The same holds for the
// hash that Digest computes.
func TestReplicatedSavesWholeEntries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const each, entries = 500, 40
		g := newTrio(t, api.StreamConfig{MaxMsgs: each})
		a, b := must(g.peers[0].e.CreateReplica(g.spec)), must(g.peers[1].e.CreateReplica(g.spec))
		apply := func(r *Replicated, index uint64) {
			if err := r.Apply([]replication.Entry{{Index: index, Commands: slices.Repeat([][]byte{publishRecord("s.a")}, each)}}); err != nil {
				t.Error(err)
			}
		}
		var sums [entries + 1][32]byte
		for i := range uint64(entries) {
			apply(b, i+1)
			_, sums[i+1], _ = b.Digest()
		}
		apply(a, 1)
		go func() {
			for i := range uint64(entries - 1) {
				apply(a, i+2)
			}
		}()
		for a.Saved() < entries && !t.Failed() {
			g.peers[0].check(a.Save())
			if f := must(msgstore.ReadHighWaterMark(g.peers[0].e.dir.Stream(a.Stream().replica.Group))); f.Last != each*uint64(f.Applied) {
				t.Errorf("the checkpoint of entry %d ends at message %d", f.Applied, f.Last)
			}
			if at, sum, err := a.Digest(); err != nil || sum != sums[at] {
				t.Errorf("the digest of entry %d differs: %v", at, err)
			}
		}
		synctest.Wait()
	})
}
