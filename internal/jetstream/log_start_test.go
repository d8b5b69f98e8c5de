package jetstream

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/loss"
	"petiole/storage/metadb"
	"petiole/storage/wal"
)

// Whichever log files are removed, the sequences of the lost messages are not reused. If any later
// file remains, the loss is reported exactly.
func TestRemovedLogFiles(t *testing.T) {
	ctx := testContext(t)
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	for _, s := range []string{"S", "IDLE"} {
		createStream(t, js, jetstream.StreamConfig{Name: s, Subjects: []string{s}})
	}
	publishN(t, js, "IDLE", 3)
	publishN(t, js, "S", 5)
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	files := func(dir string) []string {
		list := must(filepath.Glob(filepath.Join(dir, "wal", "*.wal")))
		slices.Sort(list)
		return list
	}
	last := []uint64{} // the last sequence of stream S at the end of each log file
	for big := make([]byte, 64<<10); len(last) < 4; {
		had := len(files(dir))
		ack := must(js.Publish(ctx, "S", big))
		if len(files(dir)) > had {
			last = append(last, ack.Sequence-1)
		}
	}
	sent := must(js.Publish(ctx, "S", nil)).Sequence
	n.crash()
	for _, c := range []struct {
		name     string
		from, to int    // the range of files to remove
		lost     string // the sequences that stream S is expected to lose; their end is unknown if no log file follows
	}{
		{"nothing", 0, 0, "[]"},
		{"oldest", 0, 1, fmt.Sprintf("[{6 %d}]", last[0])},
		{"two oldest", 0, 2, fmt.Sprintf("[{6 %d}]", last[1])},
		{"middle", 2, 3, fmt.Sprintf("[{%d %d}]", last[1]+1, last[2])},
		{"newest", 4, 5, ""},
		{"all", 0, 5, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := copyLive(t, dir)
			for _, f := range files(dir)[c.from:c.to] {
				if err := os.Remove(f); err != nil {
					t.Fatal(err)
				}
			}
			meta := must(metadb.OpenReadOnly(filepath.Join(dir, "meta.db")))
			if info, err := wal.Scan(filepath.Join(dir, "wal"), nil); err != nil {
				t.Error(err)
			} else if from, last := must(loss.ReadStart(meta)).Missing(info); (from != 0) != (c.from == 0 && c.to > 0) || (last != 0) != (from != 0 && c.to < 5) {
				t.Errorf("of the log are said to be missing %d to %d", from, last)
			}
			if err := meta.Close(); err != nil {
				t.Error(err)
			}
			next := sent + 1
			for start := range 3 {
				n := startNode(t, dir)
				_, js := n.connect()
				s := must2(n.e.Stream("S"))
				lost := s.Lost(0)
				if got := fmt.Sprint(lost); c.lost != "" && got != c.lost || len(lost) > 1 {
					t.Errorf("start %d: lost are %s, want %s", start, got, c.lost)
				}
				if told := n.e.Damage().LostRecords > 0; start == 0 && told != (c.from < c.to) {
					t.Errorf("the loss is told: %v", told)
				}
				ack := must(js.Publish(ctx, "S", []byte("after")))
				if ack.Sequence < next || c.lost != "" && ack.Sequence != next {
					t.Errorf("start %d: sequence %d, want %d", start, ack.Sequence, next)
				}
				next = ack.Sequence + 1
				if idle := must2(n.e.Stream("IDLE")); c.lost != "" && (idle.State().Last != 3 || len(idle.Lost(0)) > 0) {
					t.Errorf("start %d: another stream has lost %v", start, idle.Lost(0))
				}
				if n.end(start > 0); start == 1 {
					db := must(metadb.Open(n.e.dir.Meta()))
					if from := must(loss.ReadStart(db)).From; from != 0 {
						t.Errorf("after a clean stop the log is needed from record %d on", from)
					}
					if err := db.Close(); err != nil {
						t.Fatal(err)
					}
				}
			}
		})
	}
}
