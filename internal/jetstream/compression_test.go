package jetstream

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/transfertest"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

var zstdMagic = []byte{0x28, 0xb5, 0x2f, 0xfd}

// compressesNext stores a message in the stream, and reports whether its file has it compressed.
func (r *backupRig) compressesNext(name string) bool {
	s := must2(r.e.Stream(name))
	data := bytes.Repeat(fmt.Append(nil, "sale ", s.State().Last), 100)
	ack := must(r.js.Publish(r.t.Context(), name, data))
	must(0, r.e.Checkpoint())
	if m := must(s.replica.Store.Load(ack.Sequence)); !bytes.Equal(m.Data, data) {
		r.t.Fatalf("message %d is %q", m.Seq, m.Data)
	}
	return !bytes.Contains(must(os.ReadFile(r.e.dir.StoreFile(s.replica.Group))), data)
}

func TestCompressionSwitches(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newBackupRig(t, t.TempDir())
		must(r.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Compression: jetstream.S2Compression}))
		must(r.e.EnsureStream(api.StreamConfig{Name: "E", Subjects: []string{"E", "e.>"}, Metadata: map[string]string{MetaExport: "SALES"}}))
		group := must2(r.e.Stream("S")).replica.Group
		for _, step := range []struct {
			name                string
			do                  func()
			own, export, marked bool
		}{
			{"at first", func() {}, true, false, true},
			{"with compress_exports", func() { r.e.SetCompressExports(new(true)) }, true, true, true},
			{"after an update", func() { must(r.js.UpdateStream(t.Context(), jetstream.StreamConfig{Name: "S"})) }, false, true, true},
			{"without compress_exports", func() { r.e.SetCompressExports(new(false)) }, false, false, true},
		} {
			step.do()
			own, export := r.compressesNext("S"), r.compressesNext("E")
			if marked := r.e.hasCompressed(group); own != step.own || export != step.export || marked != step.marked {
				t.Errorf("%s: compressed %v and %v, marked %v", step.name, own, export, marked)
			}
		}
		must(0, r.js.DeleteStream(t.Context(), "S"))
		synctest.Wait()
		if r.e.hasCompressed(group) {
			t.Error("a deleted stream keeps its mark")
		}
	})
}

// A repair needs room for a second file, which a shop in an outage may lack.
func TestDamagedCompressedChunkNeedsNoRepair(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := newBackupRig(t, dir)
		must(r.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, Compression: jetstream.S2Compression}))
		const total = 60
		for i := range total {
			must(r.js.Publish(t.Context(), fmt.Sprint("s.", i%3), make([]byte, 4000+i), jetstream.WithMsgID(fmt.Sprint(i))))
		}
		time.Sleep(10 * time.Minute) // or the next start would read the messages, for their IDs
		group := must2(r.e.Stream("S")).replica.Group
		r.stop()
		file := must(os.ReadFile(r.e.dir.StoreFile(group)))
		first := bytes.Clone(file[bytes.Index(file, zstdMagic):][:60])
		must(0, os.WriteFile(r.e.dir.StoreFile(group), bytes.ReplaceAll(file, first, make([]byte, len(first))), 0o600))

		r = newBackupRig(t, dir)
		s := must2(r.e.Stream("S"))
		reports := must(r.nc.SubscribeSync(api.AdvisoryStreamDamagedSubject + ".S"))
		must(0, r.nc.Flush())
		if _, err := s.replica.Store.Load(7); err == nil {
			t.Fatal("it is not damaged")
		}
		var report api.StreamDamagedAdvisory
		must(0, json.Unmarshal(must(reports.NextMsg(time.Minute)).Data, &report))
		if report.LostMsgs != 15 || fmt.Sprint(report.Lost) != "[{1 15}]" {
			t.Errorf("one read has reported %+v, want the whole chunk", report)
		}
		var intact storage.State
		for seq := range uint64(total) {
			if m, err := s.replica.Store.Load(seq + 1); err == nil {
				intact.Msgs, intact.Bytes = intact.Msgs+1, intact.Bytes+m.Size()
			}
		}
		synctest.Wait()
		st, d := s.State(), r.e.Damage()
		if intact.Msgs != 45 || st.Msgs != intact.Msgs || st.Bytes != intact.Bytes || d.LostMsgs != 15 || d.Repairs != 0 {
			t.Errorf("intact %+v, counted %+v, reported %+v", intact, st, d)
		}
		b := must(transfertest.Take(r.nc, "S", nil))
		r.stop()
		must(msgstore.Verify(r.e.dir.Stream(group), func(err error) { t.Error(err) }))

		// The edges' positions in a backup count the lost messages too, so it must keep their number.
		dir = t.TempDir()
		r = newBackupRig(t, dir)
		must(b.Restore(r.nc))
		r.stop()
		if n, _ := must2(newBackupRig(t, dir).e.Stream("S")).Damaged(); n != 15 {
			t.Errorf("the restored stream has lost %d messages", n)
		}
	})
}

func TestReplicatedCompression(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{Compression: api.S2Compression})
		a, b, c := g.found()
		text := strings.Repeat("sale ", 100)
		a.put(text+"1", text+"2")
		c.join()
		g.expectEqual(2)
		b.restart(true)
		for i, p := range []*peer{a, b, c} {
			if !bytes.Contains(must(os.ReadFile(p.file())), zstdMagic) {
				t.Errorf("replica %d is not compressed", i)
			}
		}
	})
}

func TestNewReplicaFollowsTheCurrentCompression(t *testing.T) {
	for created, updated := range map[api.Compression]api.Compression{api.NoCompression: api.S2Compression, api.S2Compression: api.NoCompression} {
		bubble.Test(t, func(t *testing.T) {
			g := newTrio(t, api.StreamConfig{Compression: updated})
			a, b := g.peers[0], g.peers[1]
			a.attach(must(a.e.CreateReplica(g.spec)))
			g.elect(a)
			a.put(strings.Repeat("sale ", 100))
			g.spec.Config.Compression = created
			b.join()
			if got := bytes.Contains(must(os.ReadFile(b.file())), zstdMagic); got != (updated == api.S2Compression) {
				t.Errorf("after an update to %v, the new replica is compressed: %v", updated, got)
			}
		})
	}
}

// newGaugedRig returns a server on a large disk, and the gauge of its free space.
func newGaugedRig(t *testing.T) (*backupRig, *atomic.Int64) {
	disk := gaugedDisk{vfs.OS, new(atomic.Int64)}
	disk.free.Store(1 << 30)
	return newBackupRig(t, t.TempDir(), func(o *Options) { o.FS, o.SyncInterval = disk, time.Hour }), disk.free
}

// sell publishes n messages of 32 KiB that compress to an eighth.
func (r *backupRig) sell(n int) {
	random, data := rand.NewChaCha8([32]byte{}), make([]byte, 32<<10)
	for range n {
		must(random.Read(data[:3800]))
		must(r.js.Publish(r.t.Context(), "S", data))
	}
}

func TestCompressionDropsNoMoreOnALowDisk(t *testing.T) {
	for _, left := range []int64{9 << 20, 3 << 20} {
		var kept []uint64
		for _, compression := range []jetstream.StoreCompression{jetstream.NoCompression, jetstream.S2Compression} {
			bubble.Test(t, func(t *testing.T) {
				r, free := newGaugedRig(t)
				r.e.OnKeep(func(string, string) []command.Hold { return []command.Hold{{To: "SALES", Rules: command.HoldFrees}} })
				must(r.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Compression: compression}))
				r.sell(500)
				free.Store(left)
				r.sell(150)
				kept = append(kept, must2(r.e.Stream("S")).State().Msgs)
			})
		}
		if step := uint64(maxAhead / (32 << 10)); kept[0] == 650 || kept[1]+step < kept[0] {
			t.Errorf("with %d bytes free, %d plain messages are kept, and %d compressed", left, kept[0], kept[1])
		}
	}
}

func TestFullDiskUsesFreePagesAfterASmallPurge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, free := newGaugedRig(t)
		s := must(r.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S"}))
		r.sell(600)
		must(0, r.e.Checkpoint())
		free.Store(1 << 20)
		r.e.space.Low(r.e.space.Tight())
		if _, err := r.js.Publish(t.Context(), "S", nil); errorCode(err) != 10023 {
			t.Fatalf("a publish to a full disk gives %v", err)
		}
		must(0, s.Purge(t.Context(), jetstream.WithPurgeKeep(420)))
		time.Sleep(5 * time.Second)
		r.sell(20)
	})
}
