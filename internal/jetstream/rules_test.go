package jetstream

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
	"petiole/storage/metadb"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// A record is replayed by the version of the state machine's rules that first applied it. That is
// the current version if the meta database says so, and version 1 if an older program wrote the
// store.
func TestRecordsAreReplayedByTheirRules(t *testing.T) {
	for name, older := range map[string]bool{"of this version": false, "of the first": true} {
		t.Run(name, func(t *testing.T) {
			ctx := testContext(t)
			dir := t.TempDir()
			n := startNode(t, dir)
			_, js := n.connect()
			cfg := jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Discard: jetstream.DiscardNew}
			s := must(js.CreateStream(ctx, cfg))
			for range 4 {
				must(js.Publish(ctx, "s", nil))
			}
			cfg.MaxMsgs = 2 // under version 1 of the replay rules, lowering the limit removes two of the four messages; under the current rules it removes none
			must(js.UpdateStream(ctx, cfg))
			if info := must(s.Info(ctx)); info.State.Msgs != 4 {
				t.Fatalf("%d messages", info.State.Msgs)
			}
			n.crash()
			want := uint64(4)
			if older {
				want = 2
				db, err := metadb.Open(filepath.Join(dir, "meta.db"))
				if err != nil {
					t.Fatal(err)
				}
				if err := db.Put("rules", metadb.KV{Key: strconv.Itoa(int(stream.RulesSecond))}); err != nil {
					t.Fatal(err)
				}
				if err := db.Close(); err != nil {
					t.Fatal(err)
				}
			}
			for range 2 { // restart twice: the second start has to read from the meta database at which LSN the version of the rules changed
				n = startNode(t, dir)
				st, _ := n.e.Stream("S")
				if got := st.State().Msgs; got != want {
					t.Errorf("%d messages after the replay, want %d", got, want)
				}
				n.crash()
			}
		})
	}
}

// A log that the previous release wrote is replayed by that release's rules, including a bug in
// them, because clients have already seen the result.
func TestSecondRulesAreReplayed(t *testing.T) {
	for name, c := range map[string]struct {
		entry []byte // the saved LSN at which version 3 of the replay rules begins
		want  uint64
	}{"this release": {[]byte("1"), 2}, "no entry": {nil, 1}, "an outdated entry": {[]byte("0"), 1}} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			n := startNode(t, dir)
			_, js := n.connect()
			cfg := jetstream.StreamConfig{Name: "S", Subjects: []string{"a.>"}}
			createStream(t, js, cfg)
			publishN(t, js, "a.b", 1)
			publishN(t, js, "a.*", 2)
			cfg.MaxMsgsPerSubject = 1
			must(js.UpdateStream(testContext(t), cfg))
			n.crash()
			db := must(metadb.Open(filepath.Join(dir, "meta.db")))
			if err := errors.Join(db.Put("rules", metadb.KV{Key: "3", Value: c.entry}), db.Close()); err != nil {
				t.Fatal(err)
			}
			for range 2 {
				n = startNode(t, dir)
				if got := must2(n.e.Stream("S")).State().Msgs; got != c.want {
					t.Errorf("%d messages after the replay, want %d", got, c.want)
				}
				n.crash()
			}
		})
	}
}

// After a clean stop an older version of the program may run. The records that it writes are later
// replayed by that version's rules, whether it stops cleanly or crashes.
func TestCleanStopLeavesRulesOpen(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		n := startNode(t, dir)
		_, js := n.connect()
		must(js.CreateOrUpdateStream(testContext(t), jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}}))
		must(js.Publish(testContext(t), "s", nil))
		n.stop()
		db := must(metadb.Open(filepath.Join(dir, "meta.db")))
		e := newEngine(n.e.o)
		must(e.journal.Open(db, stream.RulesCurrent, wal.Options{FS: vfs.OS, Dir: e.dir.Log()}))
		if err := e.journal.Close(); err != nil {
			t.Fatal(err)
		}
		if by := e.journal.Rules(1 << 40); by != stream.RulesFirst {
			t.Errorf("what comes next is replayed by rules %d", by)
		}
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// The records in an offline stream's spill file are replayed by the version of the rules that first
// applied them, even after clean stops.
func TestParkedRecordsKeepTheirRules(t *testing.T) {
	ctx := testContext(t)
	dir := t.TempDir()
	n := startNode(t, dir)
	_, js := n.connect()
	cfg := jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Discard: jetstream.DiscardNew}
	createStream(t, js, cfg)
	publishN(t, js, "s", 4)
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	cfg.MaxMsgs = 2 // under version 1 of the replay rules, lowering the limit would remove two messages
	must(js.UpdateStream(ctx, cfg))
	path := n.e.dir.StoreFile(must2(n.e.Stream("S")).replica.Group)
	n.crash()
	good := must(os.ReadFile(path))
	ruin(t, path)
	for range 2 {
		n = startNode(t, dir, func(o *Options) {
			o.salvage = func(string) (msgstore.RepairReport, error) {
				return msgstore.RepairReport{}, &os.PathError{Op: "read", Path: path, Err: syscall.EIO}
			}
		})
		testwait.Until(t, "its records are parked", func() bool {
			d := n.e.repairs.Find(accounts.StreamID{Account: broker.GlobalAccount, Name: "S"})
			return d.Quarantined() && d.Holds() == 0
		})
		n.stop()
	}
	if err := os.WriteFile(path, good, 0o600); err != nil {
		t.Fatal(err)
	}
	n = startNode(t, dir)
	if st := must2(n.e.Stream("S")).State(); st.Msgs != 4 {
		t.Errorf("%d messages are left of 4", st.Msgs)
	}
	n.stop()
}
