package jetstream

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/layout"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/spill"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// Damage to a spill file, which holds an offline stream's log records, loses only the messages that
// it hits. The others keep their sequences, the loss is reported, and no sequence is reused.
func TestDamagedParkedLog(t *testing.T) {
	for _, test := range []struct {
		name   string
		hit    int // the index of the record to damage; -1 damages the file's header, and -2 its version
		cut    bool
		missed []storage.Span
	}{
		{name: "one in the middle", hit: 2, missed: []storage.Span{{First: 13, Last: 13}}},
		{name: "the last", hit: 4, missed: []storage.Span{{First: 15, Last: 15}}},
		{name: "the last, cut", hit: 4, cut: true, missed: []storage.Span{{First: 15, Last: 15}}},
		{name: "the beginning", hit: -1},
		{name: "the version", hit: -2},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			n := startNode(t, dir)
			_, js := n.connect()
			createStream(t, js, jetstream.StreamConfig{Name: "A", Subjects: []string{"a"}})
			publishN(t, js, "a", 10)
			if err := n.e.Checkpoint(); err != nil {
				t.Fatal(err)
			}
			publishN(t, js, "a", 5) // these messages are only in the log, not in the stream's file
			a, _ := n.e.Stream("A")
			path := n.e.dir.StoreFile(a.replica.Group)
			n.crash()
			good := must(os.ReadFile(path))
			ruin(t, path)
			n = startNode(t, dir, func(o *Options) {
				o.salvage = func(string) (msgstore.RepairReport, error) {
					return msgstore.RepairReport{}, &os.PathError{Op: "read", Path: path, Err: syscall.EIO}
				}
			})
			file := filepath.Join(filepath.Dir(path), spill.FileName)
			testwait.Until(t, "its records are parked", func() bool { return n.e.repairs.Of(a.replica.Group).Holds() == 0 })
			var at []int64
			end := int64(spill.HeaderSize)
			if _, err := spill.Scan(file, func(r *wal.Record, _ uint32) error {
				at = append(at, end)
				end += int64(spill.HeaderSize + len(r.Data))
				return nil
			}, func(spill.Gap) { t.Error("damaged") }); err != nil || len(at) < 5 {
				t.Fatalf("%d records are parked: %v", len(at), err)
			}
			if err := n.e.Checkpoint(); err != nil { // trims the records from the log
				t.Fatal(err)
			}
			n.stop()
			if err := os.WriteFile(path, good, 0o600); err != nil {
				t.Fatal(err)
			}
			b := must(os.ReadFile(file))
			at = at[len(at)-5:]
			switch {
			case test.hit == -1:
				b[3] ^= 1
			case test.hit == -2:
				b[len(spill.Magic)] ^= 3 // changes the file's version from 1 to 2
			case test.cut:
				b = b[:at[test.hit]+spill.HeaderSize/2]
			default:
				b[at[test.hit]+spill.HeaderSize+2] ^= 1
			}
			if err := os.WriteFile(file, b, 0o600); err != nil {
				t.Fatal(err)
			}
			n = startNode(t, dir)
			_, js = n.connect()
			s, ok := n.e.Stream("A")
			if !ok {
				t.Fatal("the stream is gone")
			}
			msgs := uint64(15)
			for _, span := range test.missed {
				msgs -= span.Len()
			}
			got := s.Lost(0)
			if st := s.State(); st.Msgs != msgs || test.hit == 2 && st.Last != 15 {
				t.Fatalf("%+v, want %d messages", st, msgs)
			}
			// If the end of the file is unreadable, the stream skips at most as many sequences as
			// the unreadable part could hold.
			for i, span := range test.missed {
				if len(got) <= i || got[i].First != span.First || got[i].Last < span.Last || got[i].Len() > 8 {
					t.Fatalf("lost are %v, want %v", got, test.missed)
				}
			}
			if m, err := s.replica.Store.Load(14); err != nil || m.Seq != 14 {
				t.Fatalf("sequence 14: %+v, %v", m, err)
			}
			if ack := must(js.Publish(testContext(t), "a", nil)); ack.Sequence <= 15 {
				t.Fatalf("sequence %d is given out again", ack.Sequence)
			}
			n.stop()
			n = startNode(t, dir)
			s, _ = n.e.Stream("A")
			if now := s.Lost(0); len(now) != len(got) || s.State().Msgs != msgs+1 {
				t.Fatalf("after another start lost are %v, not %v: %+v", now, got, s.State())
			}
			n.stop()
			kept := must(filepath.Glob(file + "*"))
			if test.hit >= 0 && (len(kept) != 1 || !strings.Contains(kept[0], ".damaged-")) {
				t.Fatalf("the damaged file should be kept: %v", kept)
			}
		})
	}
}

// While a stream comes back online, a concurrent trim of the log must find the stream in either the
// offline or the online set. Otherwise the log would drop records that the stream needs.
func TestEveryoneSeesTheMoved(t *testing.T) {
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "A", Subjects: []string{"a"}})
	s, _ := n.e.Stream("A")
	rec, _ := n.e.catalog.Record(uint64(s.replica.Group))
	var wg sync.WaitGroup
	end := make(chan struct{})
	wg.Go(func() {
		for {
			streams, offline := n.e.streams.snapshot()
			if id := s.replica.ID; streams[id] == nil && offline[id] == nil {
				t.Error("neither serves nor does not")
				return
			}
			select {
			case <-end:
				return
			default:
			}
		}
	})
	for until := time.Now().Add(200 * time.Millisecond); time.Now().Before(until); {
		d := &repair.Stream{Record: rec}
		n.e.applier.mu.Lock()
		n.e.repairs.Offline.Add(d)
		n.e.streams.remove(s)
		n.e.streams.restore(d, s)
		n.e.applier.mu.Unlock()
	}
	close(end)
	wg.Wait()
}

// apartFS simulates a quarantine directory on another file system.
type apartFS struct{ vfs.FS }

func (f apartFS) Rename(from, to string) error {
	if dir := filepath.Dir(to); filepath.Base(dir) == layout.QuarantineDir && filepath.Dir(dir) != filepath.Dir(from) {
		return &fs.PathError{Op: "rename", Path: to, Err: syscall.EXDEV}
	}
	return f.FS.Rename(from, to)
}

// If the streams directory is on a separate file system, quarantined files stay on that file
// system, and the next start leaves them alone.
func TestParkOnAnotherFileSystem(t *testing.T) {
	dir := t.TempDir()
	unknown := filepath.Join(dir, "streams", "notes")
	if err := os.MkdirAll(unknown, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(unknown, "f"), []byte("f"), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		n := startNode(t, dir, func(o *Options) { o.FS = apartFS{vfs.OS} })
		n.stop()
		left := must(filepath.Glob(filepath.Join(dir, "streams", "*")))
		file := must(filepath.Glob(filepath.Join(dir, "streams", layout.QuarantineDir, "notes.*", "f")))
		if len(left) != 1 || len(file) != 1 {
			t.Fatalf("there are %v, and parked %v", left, file)
		}
	}
}
