package jetstream

import (
	"os"
	"slices"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/exports"
	"petiole/storage/msgstore"
)

// At each start, the export history records the stream's last sequence as the end of the server's
// previous run. That entry must not change when later runs store more messages without a link to
// the hub.
func TestRunsEnd(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	ctx := testContext(t)
	_, js := n.connect()
	for _, name := range []string{"S", "GONE"} {
		createStream(t, js, jetstream.StreamConfig{Name: name, Subjects: []string{name}})
	}
	publish := func(count int) {
		t.Helper()
		_, js := n.connect()
		for range count {
			must(js.Publish(ctx, "S", nil))
		}
	}
	runs := func() []exports.Run {
		t.Helper()
		s, ok := n.e.Stream("S")
		if !ok {
			t.Fatal("there is no stream S")
		}
		return s.Runs()
	}
	note := func(name string, list ...exports.Run) {
		t.Helper()
		s, _ := n.e.Stream(name)
		if err := s.NoteRuns(list...); err != nil {
			t.Fatal(err)
		}
	}
	publish(10)
	note("S", exports.Run{Incarnation: 7, Last: exports.Running})
	note("GONE", exports.Run{Incarnation: 7, Last: exports.Running})
	publish(5)
	if got, want := runs(), []exports.Run{{Incarnation: 7, Acked: 0, Last: exports.Running}}; !slices.Equal(got, want) {
		t.Errorf("in the first run: %v, want %v", got, want)
	}
	if err := js.DeleteStream(ctx, "GONE"); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		n.stop()
		n = startNode(t, dir)
		if s, _ := n.e.Stream("S"); s.Opened() != s.DurableState().Last {
			t.Errorf("opened at %d, want %d", s.Opened(), s.DurableState().Last)
		}
		publish(5)
	}
	note("S", exports.Run{Incarnation: 7, Acked: 12, Last: 15}, exports.Run{Incarnation: 9, Last: exports.Running})
	if got, want := runs(), []exports.Run{{Incarnation: 7, Acked: 12, Last: 15}, {Incarnation: 9, Acked: 0, Last: exports.Running}}; !slices.Equal(got, want) {
		t.Errorf("in the third run: %v, want %v", got, want)
	}
	for i := range uint64(exports.MaxRuns) {
		note("S", exports.Run{Incarnation: 7, Acked: 12, Last: 15}, exports.Run{Incarnation: 10 + i, Last: exports.Running})
	}
	if got := runs(); len(got) != exports.MaxRuns || !slices.Contains(got, exports.Run{Incarnation: 7, Acked: 12, Last: 15}) {
		t.Errorf("%d runs are remembered, and what was noted again is not among them", len(got))
	}
	s, _ := n.e.Stream("S")
	path := n.e.dir.StoreFile(s.replica.Group)
	n.stop()

	// Damage the file, so that the stream comes online only after a repair.
	good := must(os.ReadFile(path))
	ruin(t, path)
	n = startNode(t, dir, func(o *Options) {
		o.salvage = func(string) (msgstore.RepairReport, error) {
			return msgstore.RepairReport{File: path}, os.WriteFile(path, good, 0o600)
		}
	})
	n.awaitRepair("S", nil)
	publish(1)
	if got := runs(); !slices.Equal(got[exports.MaxRuns-2:], []exports.Run{{Incarnation: 7, Acked: 12, Last: 15}, {Incarnation: 9 + exports.MaxRuns, Last: 25}}) {
		t.Errorf("after a repair: %v", got)
	}
	left := 0
	if err := n.e.meta.ForEach("runs", "", func(string, []byte) error { left++; return nil }); err != nil || left != 1 {
		t.Errorf("%d streams are remembered (%v), one is left", left, err)
	}
}
