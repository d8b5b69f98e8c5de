package jetstream

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/catalog"
	"petiole/storage/metadb"
)

// A move of streams from one account to another is killed after each of its steps in turn. All
// streams must be intact, and all in one of the two accounts. Repeating the move finishes it.
func TestMoveIsKilled(t *testing.T) {
	t.Parallel()
	for _, way := range [][2]string{{"$G", "A"}, {"A", "B"}, {"A", "$G"}} {
		for killed := 0; ; killed++ {
			dir := t.TempDir()
			n, clients := startTenants(t, dir, AccountLimits{})
			for _, name := range []string{"ONE", "TWO"} {
				createStream(t, clients[way[0]], jetstream.StreamConfig{Name: name, Subjects: []string{name}})
				publishN(t, clients[way[0]], name, 3)
			}
			n.stop()
			meta := must(metadb.Open(filepath.Join(dir, "meta.db")))
			names, steps, err := catalog.PlanMove(meta, dir, way[0], way[1], "")
			if err != nil || !slices.Equal(names, []string{"ONE", "TWO"}) {
				t.Fatalf("%q, %v", names, err)
			}
			for _, step := range steps[:min(killed, len(steps))] {
				if err := step(); err != nil {
					t.Fatal(err)
				}
			}
			if err := meta.Close(); err != nil {
				t.Fatal(err)
			}
			whose := func() string {
				t.Helper()
				n, clients := startTenants(t, dir, AccountLimits{})
				defer n.stop()
				owner := ""
				for account, js := range clients {
					for name := range js.StreamNames(t.Context()).Name() {
						ack, err := js.Publish(t.Context(), name, nil)
						if err != nil || ack.Sequence < 4 {
							t.Errorf("%v after step %d: stream %s of %s: %+v, %v", way, killed, name, account, ack, err)
						}
						if owner += account + " "; len(owner) > 2*len(account+" ") {
							t.Errorf("too many streams: %s", owner)
						}
					}
				}
				return owner
			}
			from, to := way[0]+" "+way[0]+" ", way[1]+" "+way[1]+" "
			if got := whose(); got != from && got != to {
				t.Errorf("%v after step %d: the streams are of %s", way, killed, got)
			} else if got == from {
				if _, err := catalog.MoveStreams(dir, way[0], way[1], ""); err != nil {
					t.Fatal(err)
				}
			}
			if got := whose(); got != to {
				t.Errorf("%v killed after step %d, and done again: the streams are of %s", way, killed, got)
			}
			// Remove the streams' catalog records, so that recovery has to take each stream's
			// account from the stream's file.
			meta = must(metadb.Open(filepath.Join(dir, "meta.db")))
			if err := errors.Join(meta.Put(catalog.Bucket, metadb.KV{Key: catalog.Key(2)}, metadb.KV{Key: catalog.Key(3)}), meta.Close()); err != nil {
				t.Fatal(err)
			}
			if got := whose(); got != to {
				t.Errorf("%v killed after step %d: by their files the streams are of %s", way, killed, got)
			}
			if killed == len(steps) {
				break
			}
		}
	}
}

// If a stream's name or subjects conflict with a stream of the target account, no stream is moved.
func TestMoveOntoOthers(t *testing.T) {
	dir := t.TempDir()
	n, clients := startTenants(t, dir, AccountLimits{})
	createStream(t, clients["$G"], jetstream.StreamConfig{Name: "ONE", Subjects: []string{"one"}})
	createStream(t, clients["$G"], jetstream.StreamConfig{Name: "TWO", Subjects: []string{"two.*"}})
	createStream(t, clients["$G"], jetstream.StreamConfig{Name: "OTHER", Subjects: []string{"other"}})
	createStream(t, clients["A"], jetstream.StreamConfig{Name: "ONE", Subjects: []string{"more"}})
	createStream(t, clients["A"], jetstream.StreamConfig{Name: "THREE", Subjects: []string{"two.x"}})
	n.stop()
	for _, stream := range []string{"", "ONE", "TWO"} {
		if names, err := catalog.MoveStreams(dir, "$G", "A", stream); !errors.Is(err, catalog.ErrNotMoved) || names != nil {
			t.Errorf("%q: %q, %v", stream, names, err)
		}
	}
	if names, err := catalog.MoveStreams(dir, "$G", "A", "OTHER"); err != nil || !slices.Equal(names, []string{"OTHER"}) {
		t.Errorf("%q, %v", names, err)
	}
	if names, err := catalog.MoveStreams(dir, "$G", "A", "OTHER"); err != nil || names != nil {
		t.Errorf("%q, %v", names, err)
	}
}
