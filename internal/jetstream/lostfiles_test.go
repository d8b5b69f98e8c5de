package jetstream

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/catalog"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/msgstore"
)

// nothingLeft makes every attempt to salvage a damaged file find nothing usable.
func nothingLeft(o *Options) {
	o.salvage = func(dir string) (msgstore.RepairReport, error) {
		return msgstore.RepairReport{}, &storage.CorruptError{File: dir, Reason: "nothing to begin with"}
	}
}

// A start finds its streams whichever file is missing or empty. Lost messages are reported, and
// their sequences are not reused.
func TestLostFiles(t *testing.T) {
	ctx := testContext(t)
	fill := func(t *testing.T, trimmed bool) (dir string) {
		dir = t.TempDir()
		n := startNode(t, dir)
		_, js := n.connect()
		must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}}))
		for range 10 {
			must(js.Publish(ctx, "s.x", []byte("kept")))
		}
		if !trimmed {
			if err := n.e.stores.saveCatalog(); err != nil { // this syncs the new stream's file and gives it its final name
				t.Fatal(err)
			}
			n.crash()
			return dir
		}
		n.stop()
		for range 2 { // restart twice, so that the log trims all segments except the last
			n = startNode(t, dir)
			_, js = n.connect()
			must(js.Publish(ctx, "s.x", []byte("kept too")))
			n.stop()
		}
		return dir
	}
	msgs := filepath.Join("streams", catalog.GroupDir(2), "msgs.db")
	empty := func(path string) error { return os.Truncate(path, 0) }
	hide := func(path string) error { // removes the stream's catalog record, as a flipped bit in a bbolt page can
		db, err := metadb.Open(path)
		if err != nil {
			return err
		}
		return errors.Join(db.Put(catalog.Bucket, metadb.KV{Key: catalog.Key(2)}), db.Close())
	}
	for _, c := range []struct {
		name, file string
		trimmed    bool
		damage     func(string) error
		lost       bool // the messages are lost
		parked     bool // the damaged file is quarantined
	}{
		{"meta.db is gone", "meta.db", true, os.Remove, false, false},
		{"meta.db is empty", "meta.db", true, empty, false, true},
		{"messages are gone", msgs, true, os.Remove, true, false},
		{"messages are empty", msgs, true, empty, true, true},
		{"meta.db is gone, the log has all", "meta.db", false, os.Remove, false, false},
		{"messages are gone, the log has all", msgs, false, os.Remove, false, false},
		{"a record of meta.db is hidden", "meta.db", true, hide, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := fill(t, c.trimmed)
			if err := c.damage(filepath.Join(dir, c.file)); err != nil {
				t.Fatal(err)
			}
			want := storage.State{Msgs: 10, First: 1, Last: 10}
			if c.trimmed {
				want = storage.State{Msgs: 12, First: 1, Last: 12}
			}
			if c.lost { // the stream is empty, but its sequences continue after the lost messages
				want.Msgs, want.First = 0, want.Last+1
			}
			var uid [16]byte
			for i := range 2 {
				n := startNode(t, dir, nothingLeft)
				s, ok := n.e.Stream("S")
				if !ok {
					t.Fatal("the stream is gone")
				}
				if st := s.DurableState(); st.Msgs != want.Msgs || st.First != want.First || st.Last != want.Last {
					t.Fatalf("start %d: state %+v, want %+v", i, st, want)
				}
				if uid == [16]byte{} {
					uid = s.UID()
				}
				if s.UID() != uid || s.Config().Subjects[0] != "s.>" {
					t.Fatal("it is another stream")
				}
				st := n.e.Damage()
				if i == 0 && c.lost && (st.Repairs != 1 || st.LostMsgs != want.Last) || i > 0 && st != (DamageStats{}) {
					t.Fatalf("start %d: %+v", i, st)
				}
				if spans := s.Lost(0); c.lost != slices.Equal(spans, []storage.Span{{First: 1, Last: want.Last}}) {
					t.Fatalf("start %d: lost are %v", i, spans)
				}
				n.stop()
			}
			found := append(must(filepath.Glob(filepath.Join(dir, "parked", "*"))), must(filepath.Glob(filepath.Join(dir, c.file+".damaged-*")))...)
			if (len(found) > 0) != c.parked {
				t.Fatalf("parked are %v", found)
			}
			n := startNode(t, dir)
			_, js := n.connect()
			if ack := must(js.Publish(ctx, "s.x", nil)); ack.Sequence != want.Last+1 {
				t.Fatalf("the next message has sequence %d, want %d", ack.Sequence, want.Last+1)
			}
		})
	}
}

// The server starts normally after a power cut that interrupted the creation of the very first
// stream's files.
func TestFirstStreamHalfMade(t *testing.T) {
	for name, files := range map[string][]string{
		"nothing": nil, "floor": {"floor"}, "file": {"msgs.db.new"}, "both": {"floor", "msgs.db.new"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			half := filepath.Join(dir, "streams", catalog.GroupDir(2))
			if err := os.MkdirAll(half, 0o700); err != nil {
				t.Fatal(err)
			}
			for _, f := range files {
				if err := os.WriteFile(filepath.Join(half, f), make([]byte, 1024), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			n := startNode(t, dir)
			if _, err := os.Stat(half); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("%s is still there: %v", half, err)
			}
			_, js := n.connect()
			createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
			publishN(t, js, "s", 1)
		})
	}
}

// After the log has lost records, a new message is stored and acknowledged. It must keep its
// sequence at the next start, although that start finds the same gap in the log again.
func TestLostLogDecidesOnce(t *testing.T) {
	ctx := testContext(t)
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	for _, s := range []string{"A", "B"} {
		createStream(t, js, jetstream.StreamConfig{Name: s, Subjects: []string{s}})
		publishN(t, js, s, 5)
	}
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	publishN(t, js, "B", 3) // these messages are only in the log, not in the stream's file
	publishN(t, js, "A", 5)
	if err := must2(n.e.Stream("A")).replica.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	n.crash()
	if err := os.RemoveAll(filepath.Join(dir, "wal")); err != nil {
		t.Fatal(err)
	}
	n = startNode(t, dir)
	_, js = n.connect()
	if n.e.Damage().LostRecords == 0 {
		t.Fatal("the loss is not counted")
	}
	ack := must(js.Publish(ctx, "B", []byte("after")))
	n.crash()
	n = startNode(t, dir)
	s := must2(n.e.Stream("B"))
	if m, err := s.replica.Store.Load(ack.Sequence); err != nil || string(m.Data) != "after" || s.State().Last != ack.Sequence {
		t.Fatalf("sequence %d was acknowledged: %q, %v, %+v", ack.Sequence, m.Data, err, s.State())
	}
}

// The log is lost, and a stream's file is lost too or is an older copy. The stream must not expect
// to catch up from the empty log, and new records must not get LSNs that look older than the
// stream's state.
func TestLostLogAndFile(t *testing.T) {
	ctx := testContext(t)
	for _, older := range []bool{false, true} {
		dir := t.TempDir()
		n := startNode(t, dir)
		_, js := n.connect()
		createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
		publishN(t, js, "s", 4)
		if err := n.e.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		path := n.e.dir.StoreFile(must2(n.e.Stream("S")).replica.Group)
		had := must(os.ReadFile(path))
		publishN(t, js, "s", 6)
		n.stop()
		if err := errors.Join(os.RemoveAll(filepath.Join(dir, "wal")), os.Remove(path)); err != nil {
			t.Fatal(err)
		}
		want := storage.State{First: 11, Last: 11, Msgs: 1}
		if older {
			want.First, want.Msgs = 1, 5
			if err := os.WriteFile(path, had, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		n = startNode(t, dir)
		_, js = n.connect()
		if st := n.e.Damage(); st.Repairs != 1 || st.LostMsgs == 0 {
			t.Fatalf("older %v: %+v", older, st)
		}
		if ack := must(js.Publish(ctx, "s", []byte("after"))); ack.Sequence != 11 {
			t.Fatalf("older %v: sequence %d", older, ack.Sequence)
		}
		n.crash()
		n = startNode(t, dir)
		s := must2(n.e.Stream("S"))
		st := s.State()
		if m, err := s.replica.Store.Load(11); err != nil || string(m.Data) != "after" || st.First != want.First || st.Last != want.Last || st.Msgs != want.Msgs {
			t.Fatalf("older %v: %q, %v, %+v", older, m.Data, err, st)
		}
		n.stop()
	}
}
