package jetstream

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/testwait"
)

// flipMeta damages meta.db. For each occurrence of the text what, it flips one bit in the byte that
// lies the given offset after that text.
func flipMeta(t *testing.T, dir, what string, behind int) {
	t.Helper()
	path := filepath.Join(dir, "meta.db")
	b := must(os.ReadFile(path))
	parts := bytes.SplitAfter(b, []byte(what))
	if len(parts) == 1 {
		t.Fatalf("%q is not in %s", what, path)
	}
	for _, part := range parts[1:] { // the parts share memory with b, so this changes b
		part[behind] ^= 1
	}
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// A recreated stream is not confused with the earlier stream of the same name, whatever part of the
// catalog is damaged.
func TestNameGivenAgain(t *testing.T) {
	ctx := testContext(t)
	for _, c := range []struct {
		name string
		hurt func(t *testing.T, dir string)
	}{
		{"list gone", func(t *testing.T, dir string) {
			if err := os.Remove(filepath.Join(dir, "meta.db")); err != nil {
				t.Fatal(err)
			}
		}},
		{"record of another", func(t *testing.T, dir string) { flipMeta(t, dir, `"name":"OTHER`, 0) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			n := startNode(t, dir)
			_, js := n.connect()
			for _, s := range []string{"OTHER", "S"} {
				createStream(t, js, jetstream.StreamConfig{Name: s, Subjects: []string{s}})
			}
			publishN(t, js, "S", 1)
			if err := js.DeleteStream(ctx, "S"); err != nil {
				t.Fatal(err)
			}
			createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"S"}})
			publishN(t, js, "S", 5)
			if err := n.e.Checkpoint(); err != nil {
				t.Fatal(err)
			}
			publishN(t, js, "S", 4)
			dir = copyLive(t, dir)
			n.stop()
			c.hurt(t, dir)
			for start := range 3 {
				n := startNode(t, dir)
				if s, ok := n.e.Stream("S"); !ok {
					t.Errorf("start %d: the stream is gone", start)
				} else if st := s.State(); st.Msgs != 9 || st.Last != 9 {
					t.Errorf("start %d: %+v, want 9 messages", start, st)
				}
				if _, ok := n.e.Stream("OTHER"); !ok {
					t.Errorf("start %d: the other one is gone", start)
				}
				n.stop()
			}
		})
	}
}

// A deleted stream's group ID is not reused, even if the catalog has forgotten the stream, because
// the log still has its messages.
func TestGroupGivenOnce(t *testing.T) {
	ctx := testContext(t)
	for _, gone := range []bool{false, true} {
		dir := t.TempDir()
		n := startNode(t, dir)
		_, js := n.connect()
		createStream(t, js, jetstream.StreamConfig{Name: "A", Subjects: []string{"a"}})
		createStream(t, js, jetstream.StreamConfig{Name: "B", Subjects: []string{"b"}})
		group := must2(n.e.Stream("B")).replica.Group
		for first := newestSegment(t, dir); newestSegment(t, dir) == first; {
			must(js.Publish(ctx, "b", make([]byte, 100<<10)))
		}
		if err := n.e.Checkpoint(); err != nil { // trims the stream's creation from the log
			t.Fatal(err)
		}
		publishN(t, js, "b", 7)
		if err := js.DeleteStream(ctx, "B"); err != nil {
			t.Fatal(err)
		}
		testwait.Until(t, "its files are gone", func() bool {
			_, err := os.Stat(n.e.dir.Stream(group))
			return errors.Is(err, fs.ErrNotExist)
		})
		n.crash()
		if gone {
			if err := os.Remove(filepath.Join(dir, "meta.db")); err != nil {
				t.Fatal(err)
			}
		} else {
			flipMeta(t, dir, "next_group", 5)
			flipMeta(t, dir, "last_group", 5)
		}
		n = startNode(t, dir)
		_, js = n.connect()
		createStream(t, js, jetstream.StreamConfig{Name: "C", Subjects: []string{"c"}})
		if g := must2(n.e.Stream("C")).replica.Group; g <= group {
			t.Errorf("meta.db gone %v: group %d is given after %d", gone, g, group)
		}
		publishN(t, js, "c", 3)
		n.crash()
		n = startNode(t, dir)
		if st := must2(n.e.Stream("C")).State(); st.Msgs != 3 || st.Last != 3 {
			t.Errorf("meta.db gone %v: a new stream has %+v", gone, st)
		}
		n.stop()
	}
}
