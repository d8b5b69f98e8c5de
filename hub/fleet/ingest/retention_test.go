package ingest_test

import (
	"io/fs"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	engine "petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/testwait"
	"petiole/storage/vfs"
	"petiole/sync/export"
	"petiole/sync/transfer"
)

// smallDisk simulates a small disk that holds nothing but the store directory, and reports its free
// space accordingly.
type smallDisk struct {
	vfs.FS
	dir  string
	size int64
}

func (d smallDisk) Free(string) (int64, error) {
	free := d.size
	_ = filepath.WalkDir(d.dir, func(_ string, e fs.DirEntry, err error) error { // files may vanish during the walk
		if err == nil {
			if info, err := e.Info(); err == nil {
				free -= info.Size()
			}
		}
		return nil
	})
	return max(free, 0), nil
}

// limited lists test edges that each have one storage limit, with the amount to publish in order to
// far exceed that limit.
var limited = map[string]struct {
	start      func(t *testing.T) *node
	size, msgs int
}{
	"max_file": {func(t *testing.T) *node {
		return startNode(t, t.TempDir(), func(o *engine.Options) { o.MaxStore = 100_000 })
	}, 10_000, 30},
	"account": {func(t *testing.T) *node {
		n := startNode(t, t.TempDir())
		n.engine.SetAccount(accounts.Global, &engine.AccountLimits{MaxStore: 100_000})
		return n
	}, 10_000, 30},
	"disk": {func(t *testing.T) *node {
		return startNode(t, t.TempDir(), func(o *engine.Options) { o.FS = smallDisk{vfs.OS, o.Dir, 28 << 20} })
	}, 500_000, 80},
}

// An edge may keep messages that the hub already has. When space runs out, those messages are
// evicted in favor of the export's new messages, and of another stream's.
func TestKeptCopiesGiveWay(t *testing.T) {
	lazy := timing
	lazy.RetryMin = time.Hour // delays the moment at which the edge tells its own streams what the hub has acknowledged
	for name, c := range limited {
		subtest(t, name, func(t *testing.T) {
			edge, h := c.start(t), startHub(t, t.TempDir(), "127.0.0.1:0", nil)
			js := connect(t, edge)
			_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OTHER", Subjects: []string{"other"}})
			must(t, err)
			l := configured(t, edge, h, lazy, transfer.Export{Subjects: []string{"pos"}, To: "PLANT", Keep: "1h"})
			data := make([]byte, c.size)
			for i := range uint64(c.msgs) {
				_, err := js.Publish(t.Context(), "pos", data)
				must(t, err)
				testwait.Until(t, "acknowledged", through(l, i+1))
			}
			capture, _ := edge.engine.Stream("EXPORT_PLANT")
			if n := capture.State().Msgs; n < 5 {
				t.Errorf("only %d copies are left", n)
			}
			for range 5 + c.msgs/8 {
				_, err := js.Publish(t.Context(), "other", data)
				must(t, err)
			}
		})
	}
}

// With on_full set to drop_oldest, the stream that the edge has created for an export accepts each
// new message, and counts the evicted ones as lost. With reject, it loses none.
func TestOnFullAtEachLimit(t *testing.T) {
	for name, c := range limited {
		for _, onFull := range []plan.OnFull{plan.DropOldest, plan.Reject} {
			subtest(t, name+" "+string(onFull), func(t *testing.T) {
				edge := c.start(t)
				js := connect(t, edge)
				export.Settle(edge.engine, []export.SubjectExport{{Subjects: []string{"temp"}, To: "PLANT", OnFull: onFull, Keep: "1h"}},
					func(_, _, _ string) bool { return false }, slog.New(slog.DiscardHandler))
				taken := uint64(0)
				for data := make([]byte, c.size); taken < uint64(c.msgs); taken++ {
					if _, err := js.Publish(t.Context(), "temp", data); err != nil {
						break
					}
				}
				capture, _ := edge.engine.Stream("EXPORT_PLANT")
				lost, _ := capture.LostBy("PLANT")
				st, drops := capture.State(), onFull == plan.DropOldest
				if drops != (taken == uint64(c.msgs)) || drops != (lost > 0) || st.Msgs+lost != taken || st.Msgs < 5 || st.First != lost+1 {
					t.Errorf("%d of %d taken, %d lost, %d left from %d", taken, c.msgs, lost, st.Msgs, st.First)
				}
				if _, err := js.Publish(t.Context(), "temp", make([]byte, 200_000)); name != "disk" && (err == nil || capture.State().Msgs != st.Msgs) {
					t.Errorf("a message beyond the limit: %v; %d of %d messages are left", err, capture.State().Msgs, st.Msgs)
				}
			})
		}
	}
}

// An export's keep option makes a client's stream retain messages for the given time after the hub
// has stored them. Afterwards the stream removes them.
func TestKeepOnClientsStream(t *testing.T) {
	for name, cfg := range map[string]jetstream.StreamConfig{
		"maximum age": {MaxAge: 100 * time.Millisecond}, "interest": {Retention: jetstream.InterestPolicy}, "outbox": {Retention: jetstream.WorkQueuePolicy},
	} {
		subtest(t, name, func(t *testing.T) {
			edge, h, js, _ := pair(t, nil)
			cfg.Name, cfg.Subjects = "OWN", []string{"a"}
			_, err := js.CreateStream(t.Context(), cfg)
			must(t, err)
			configured(t, edge, h, timing, transfer.Export{Subjects: []string{"a"}, To: "PLANT", Keep: "1s", Outbox: true})
			began := time.Now()
			send(t, js, "a a")
			arrive(t, h, "PLANT", "a a")
			own, _ := edge.engine.Stream("OWN")
			testwait.Until(t, "the keep to end", func() bool { return own.State().Msgs == 0 })
			if kept := time.Since(began); kept < time.Second {
				t.Errorf("the copies have stayed for %v", kept)
			}
		})
	}
}

// An exported work queue keeps its messages for a future consumer even after the hub has stored
// them, and the export's status says so. With the outbox option, it keeps them only for consumers
// that exist.
func TestOutbox(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		queue, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "WORK", Subjects: []string{"w.*"}, Retention: jetstream.WorkQueuePolicy})
		must(t, err)
		x := transfer.Export{Stream: "WORK", To: "PLANT"}
		l := configured(t, edge, h, timing, x)
		send(t, js, strings.Repeat("w.a ", 29)+"w.b")
		work, _ := edge.engine.Stream("WORK")
		testwait.Until(t, "the queue to know of the delivery", func() bool { return work.Holds()[0].Through == 30 })
		if advice := l.Status().Exports[0].Advice; work.State().Msgs != 30 || !strings.Contains(advice, "outbox: true") {
			t.Errorf("%d messages, advice %q", work.State().Msgs, advice)
		}
		must(t, l.Close())

		_, err = queue.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "B", FilterSubject: "w.b"})
		must(t, err)
		x.Outbox = true
		configured(t, edge, h, timing, x)
		send(t, js, "w.a w.b")
		testwait.Until(t, "only the consumer's messages to stay", func() bool {
			return work.Holds()[0].Through == 32 && subjectsOf(edge, "WORK") == "w.b w.b"
		})
		must(t, queue.DeleteConsumer(t.Context(), "B"))
		testwait.Until(t, "the queue to be empty", func() bool { return work.State().Msgs == 0 })
	})
}

// An edge with a nearly full disk loses no messages as long as its backlog is small.
func TestShortDiskSparesSmallBacklog(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge := startNode(t, t.TempDir(), func(o *engine.Options) { o.FS = smallDisk{vfs.OS, o.Dir, 14 << 20} })
		export.Settle(edge.engine, []export.SubjectExport{{Subjects: []string{"temp"}, To: "PLANT", OnFull: plan.DropOldest}},
			func(_, _, _ string) bool { return false }, slog.New(slog.DiscardHandler))
		js := connect(t, edge)
		for range 20 {
			_, err := js.Publish(t.Context(), "temp", make([]byte, 50_000))
			must(t, err)
		}
		if capture, _ := edge.engine.Stream("EXPORT_PLANT"); capture.State().Msgs != 20 {
			t.Errorf("%d of 20 messages are left", capture.State().Msgs)
		}
	})
}
