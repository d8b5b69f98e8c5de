package jetstream

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/testwait"
	"petiole/internal/testkit/unpack"
)

// filesWith returns the files below dir that contain text.
func filesWith(t *testing.T, dir string, text []byte) (names []string) {
	t.Helper()
	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) || err == nil && d.IsDir() {
			return nil
		}
		b, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if unpack.Contains(b, text) {
			names = append(names, path)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return names
}

// A message deleted without no_erase soon disappears from all files of the store, wherever it was
// stored and even if the process stops or crashes meanwhile.
func TestEraseMessage(t *testing.T) {
	t.Parallel()
	text := []byte("what nobody is to read")
	ways := map[string]struct {
		checkpointed bool // the message is in the stream's file
		after        func(t *testing.T, n *node) *node
	}{
		"log":      {false, func(_ *testing.T, n *node) *node { return n }},
		"file":     {true, func(_ *testing.T, n *node) *node { return n }},
		"stopped":  {true, func(t *testing.T, n *node) *node { n.stop(); return startNode(t, n.dir, soon) }},
		"killed":   {true, func(t *testing.T, n *node) *node { n.crash(); return startNode(t, n.dir, soon) }},
		"log lost": {false, func(t *testing.T, n *node) *node { n.crash(); return startNode(t, n.dir, soon) }},
		"killed between checkpoint and erasure": {true, func(t *testing.T, n *node) *node {
			if err := n.e.Checkpoint(); err != nil {
				t.Fatal(err)
			}
			n.crash()
			return startNode(t, n.dir, soon)
		}},
	}
	for name, way := range ways {
		t.Run(name, func(t *testing.T) {
			ctx := testContext(t)
			n := startNode(t, t.TempDir(), func(o *Options) { o.eraseAfter = time.Hour })
			if name == "log" || name == "file" {
				n.stop()
				n = startNode(t, n.dir, soon)
			}
			_, js := n.connect()
			s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
			createStream(t, js, jetstream.StreamConfig{Name: "IDLE", Subjects: []string{"idle"}})
			publishN(t, js, "idle", 1) // this stream keeps the log from being trimmed
			publishN(t, js, "s", 10)
			var seqs []uint64
			for _, size := range []int{1, 10_000, 300_000} {
				seqs = append(seqs, must(js.Publish(ctx, "s", bytes.Repeat(text, size/len(text)+1))).Sequence)
				publishN(t, js, "s", 3)
				if way.checkpointed {
					if err := n.e.Checkpoint(); err != nil {
						t.Fatal(err)
					}
				}
			}
			if filesWith(t, n.dir, text) == nil {
				t.Fatal("there is nothing to erase")
			}
			for _, seq := range seqs {
				if err := s.SecureDeleteMsg(ctx, seq); err != nil {
					t.Fatal(err)
				}
			}
			n = way.after(t, n)
			testwait.Until(t, "no file has it", func() bool { return filesWith(t, n.dir, text) == nil })
			es := must2(n.e.Stream("S"))
			testwait.Until(t, "the note is gone", func() bool {
				es.replica.Lock()
				defer es.replica.Unlock()
				return es.replica.ErasuresLocked().Settled()
			})
			if st := es.State(); st.Msgs != 19 {
				t.Errorf("state %+v", st)
			}
			n.stop()
			if names := filesWith(t, n.dir, text); names != nil {
				t.Errorf("after a clean stop it is in %v", names)
			}
		})
	}
}

// A message is overwritten even if the log has reused the file that contained it.
func TestEraseRecycled(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	n := startNode(t, t.TempDir(), soon)
	_, js := n.connect()
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	fill := func() { must(js.Publish(ctx, "s", make([]byte, 900_000))) }
	text := []byte("what nobody is to read")
	fill() // push the secret message far into the log file, where records of the next segment will not overwrite it by chance
	seq := must(js.Publish(ctx, "s", text)).Sequence
	for begun := n.e.journal.Oldest(); n.e.journal.Oldest() == begun; {
		fill()
		if err := n.e.Checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.SecureDeleteMsg(ctx, seq); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "no file has it", func() bool { return filesWith(t, n.dir, text) == nil })
}

// Concurrent publishes do not keep the log from being overwritten.
func TestEraseLogUnderLoad(t *testing.T) {
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 10)
	upTo := n.e.journal.Applied()
	publishN(t, js, "s", 10)
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	publishN(t, js, "s", 10)
	if err := n.e.eraser.EraseLog(t.Context(), upTo); err != nil || n.e.journal.Oldest() <= upTo {
		t.Errorf("the log begins at %d, and is to be without %d (%v)", n.e.journal.Oldest(), upTo, err)
	}
}

// While another stream still needs the log's old records, an erasure waits, and its retries do not
// make the log grow. The message is overwritten as soon as those records are no longer needed.
func TestEraseWaits(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	n := startNode(t, t.TempDir(), soon)
	_, js := n.connect()
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	createStream(t, js, jetstream.StreamConfig{Name: "OTHER", Subjects: []string{"o"}})
	publishN(t, js, "o", 1)
	other := must2(n.e.Stream("OTHER"))
	other.replica.Repair.Hold(n.e.journal.Oldest()) // make the other stream keep all log records, as a repair of its file would
	text := []byte("what nobody is to read")
	for range 5 {
		if err := s.SecureDeleteMsg(ctx, must(js.Publish(ctx, "s", text)).Sequence); err != nil {
			t.Fatal(err)
		}
		es := must2(n.e.Stream("S"))
		testwait.Until(t, "the stream's file is done with", func() bool {
			es.replica.Lock()
			defer es.replica.Unlock()
			return es.replica.ErasuresLocked().InFile() == nil
		})
	}
	es := must2(n.e.Stream("S"))
	testwait.Until(t, "one message is remembered", func() bool {
		es.replica.Lock()
		defer es.replica.Unlock()
		return es.replica.ErasuresLocked().Len() == 1
	})
	if got := n.e.journal.Stats().Segments; got > 2 || filesWith(t, n.dir, text) == nil {
		t.Errorf("the log has %d segments", got)
	}
	other.replica.Repair.Hold(0)
	testwait.Until(t, "no file has it", func() bool { return filesWith(t, n.dir, text) == nil })
}

func soon(o *Options) { o.eraseAfter = time.Millisecond }

// With no_erase the message is only deleted, not overwritten.
func TestNoErase(t *testing.T) {
	ctx := testContext(t)
	n := startNode(t, t.TempDir(), soon)
	_, js := n.connect()
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 10)
	before := n.e.journal.Stats().Segments
	if err := s.DeleteMsg(ctx, 3); err != nil {
		t.Fatal(err)
	}
	es := must2(n.e.Stream("S"))
	es.replica.Lock()
	if !es.replica.ErasuresLocked().Settled() || n.e.journal.Stats().Segments != before || es.replica.Store.Applied() != 0 {
		t.Errorf("after a deletion: %+v, %d segments, checkpoint at %d", es.replica.ErasuresLocked(), n.e.journal.Stats().Segments, es.replica.Store.Applied())
	}
	es.replica.Unlock()
	if kv, err := s.GetMsg(ctx, 3); err == nil {
		t.Error(fmt.Sprint("the message is still there: ", kv.Sequence))
	}
}

// An erasure finishes after its stream is deleted, whenever the process stops.
func TestEraseInDeletedStream(t *testing.T) {
	text := []byte("what must not remain")
	for name, end := range map[string]func(*node){
		"killed":            func(n *node) { n.end(false) },
		"killed once saved": func(n *node) { _ = n.e.Checkpoint(); n.end(false) },
		"stopped":           func(n *node) { n.end(true) },
	} {
		runInBubble(t, name, func(t *testing.T) {
			n := startInProcess(t, t.TempDir(), func(o *Options) { o.eraseAfter = time.Hour })
			_, js := n.connect()
			s := createStream(t, js, jetstream.StreamConfig{Name: "S"})
			must(js.Publish(testContext(t), "S", text))
			if err := errors.Join(s.SecureDeleteMsg(testContext(t), 1), js.DeleteStream(testContext(t), "S")); err != nil {
				t.Fatal(err)
			}
			if end(n); filesWith(t, n.dir, text) == nil {
				t.Fatal("there is nothing to erase")
			}
			n = startInProcess(t, n.dir, soon)
			time.Sleep(time.Minute)
			if names := filesWith(t, n.dir, text); names != nil {
				t.Errorf("the text is in %v", names)
			}
			n.end(false)
			if _, _, done := startInProcess(t, n.dir).e.catalog.Erasure(); done != nil {
				t.Error("the next start erases again")
			}
		})
	}
}
