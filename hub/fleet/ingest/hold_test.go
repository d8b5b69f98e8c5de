package ingest_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	engine "petiole/internal/jetstream"
	"petiole/internal/testkit/testwait"
	"petiole/sync/export"
	"petiole/sync/transfer"
)

// In an edge's interest and work-queue streams, a message is removed once the consumers have
// acknowledged it and the hub has stored it. That holds across a hub outage and an edge restart,
// and no message is delivered twice.
func TestHubIsOneMoreConsumer(t *testing.T) {
	for _, retention := range []jetstream.RetentionPolicy{jetstream.WorkQueuePolicy, jetstream.InterestPolicy} {
		subtest(t, retention.String(), func(t *testing.T) {
			ctx, dir := context.Background(), t.TempDir()
			edge, h := startNode(t, filepath.Join(dir, "edge")), startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", nil)
			addr := h.link.Addr().String()
			to := transfer.Export{Stream: "READINGS", To: "PLANT"}
			js := connect(t, edge)
			if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}, Retention: retention}); err != nil {
				t.Fatal(err)
			}
			c, err := js.CreateConsumer(ctx, "READINGS", jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy})
			if err != nil {
				t.Fatal(err)
			}
			of := func(n *node) *engine.Stream { s, _ := n.engine.Stream("READINGS"); return s }
			// take fetches and acknowledges n messages.
			take := func(c jetstream.Consumer, n int) (got []uint64) {
				t.Helper()
				msgs, err := c.Fetch(n, jetstream.FetchMaxWait(testwait.Patience))
				if err != nil {
					t.Fatal(err)
				}
				for m := range msgs.Messages() {
					got = append(got, binary.BigEndian.Uint64(m.Data()))
					if err := m.DoubleAck(ctx); err != nil {
						t.Fatal(err)
					}
				}
				return got
			}
			l := startEdge(t, edge, h, to)
			testwait.Until(t, "the stream keeps messages for the hub", func() bool { return len(of(edge).Holds()) == 1 })
			h.stop()
			publish(t, js, 1, 50)
			if got := take(c, 30); len(got) != 30 {
				t.Fatalf("got %v", got)
			}
			if n := of(edge).State().Msgs; n != 50 {
				t.Errorf("%d messages are left, the hub lacks 50", n)
			}
			l.Close()
			edge.stop()
			edge = startNode(t, edge.dir)
			h = startHub(t, filepath.Join(dir, "hub"), addr, nil)
			l = startEdge(t, edge, h, to)
			testwait.Until(t, "what is consumed goes when the hub has it", func() bool { return of(edge).State().Msgs == 20 })

			js = connect(t, edge)
			if retention == jetstream.WorkQueuePolicy { // only for a work queue: test that a second consumer can take over from the first
				h.stop()
				publish(t, js, 51, 10)
				if c, err = js.Consumer(ctx, "READINGS", "C"); err != nil {
					t.Fatal(err)
				}
				take(c, 5)
				if err := js.DeleteConsumer(ctx, "READINGS", "C"); err != nil {
					t.Fatal(err)
				}
				c, err = js.CreateConsumer(ctx, "READINGS", jetstream.ConsumerConfig{Durable: "D", AckPolicy: jetstream.AckExplicitPolicy})
				if err != nil || c.CachedInfo().NumPending != 25 {
					t.Fatalf("%+v, %v", c, err)
				}
				if got := take(c, 25); got[0] != 36 || got[24] != 60 || !slices.IsSorted(got) {
					t.Errorf("the next consumer got %v", got)
				}
				h = startHub(t, filepath.Join(dir, "hub"), addr, nil)
				testwait.Until(t, "all is gone", func() bool { return of(edge).State().Msgs == 0 })
				check(t, h, "PLANT", 60)
				return
			}
			if c, err = js.Consumer(ctx, "READINGS", "C"); err != nil {
				t.Fatal(err)
			}
			take(c, 20)
			testwait.Until(t, "all is gone", func() bool { return of(edge).State().Msgs == 0 })
			check(t, h, "PLANT", 50)
			if x := l.Status().Exports[0]; x.GapMsgs != 0 || x.DroppedMsgs != 0 {
				t.Errorf("%+v", x)
			}
		})
	}
}

// Revisions of a key that an exported key-value bucket overwrites during a hub outage do not count
// as lost.
func TestReplacedIsNotDropped(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		ctx := context.Background()
		kv, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "a"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "RING", Subjects: []string{"ring"}, MaxMsgs: 1}); err != nil {
			t.Fatal(err)
		}
		l := startEdge(t, edge, h, transfer.Export{Stream: "KV_a", To: "KV_a"}, transfer.Export{Stream: "RING", To: "PLANT", ExportSettings: dropsOldest})
		testwait.Until(t, "both are exported", func() bool { st := l.Status().Exports; return st[0].Active && st[1].Active })
		outage(t, h, l)
		for range 3 {
			if _, err := kv.PutString(ctx, "k", "v"); err != nil {
				t.Fatal(err)
			}
		}
		for range 3 {
			if _, err := js.Publish(ctx, "ring", nil); err != nil {
				t.Fatal(err)
			}
		}
		testwait.Until(t, "what is dropped is told", func() bool { return l.Status().Exports[1].DroppedMsgs == 2 })
		if n := l.Status().Exports[0].DroppedMsgs; n != 0 {
			t.Errorf("%d revisions that were replaced count as dropped", n)
		}
	})
}

// When an edge's stream reaches its limit, the export's on_full option decides whether new messages
// are rejected, or old ones are dropped although the hub lacks them.
func TestFullEdge(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		ctx := context.Background()
		var exports []transfer.Export
		for name, full := range map[string]plan.OnFull{"A": plan.Reject, "B": plan.DropOldest} {
			if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{name}, MaxMsgs: 10}); err != nil {
				t.Fatal(err)
			}
			exports = append(exports, transfer.Export{Stream: name, To: "PLANT_" + name, OnFull: full})
		}
		slices.SortFunc(exports, func(a, b transfer.Export) int { return int(a.Stream[0]) - int(b.Stream[0]) })
		addr := h.link.Addr().String()
		l := startEdge(t, edge, h, exports...)
		a, _ := edge.engine.Stream("A")
		testwait.Until(t, "both are exported", func() bool {
			st := l.Status().Exports
			return len(a.Holds()) == 1 && st[0].Active && st[1].Active
		})
		outage(t, h, l)
		refused := map[string]int{}
		for range 15 {
			for _, name := range []string{"A", "B"} {
				if _, err := js.Publish(ctx, name, []byte("x")); err != nil {
					refused[name]++
				}
			}
		}
		if refused["A"] != 5 || refused["B"] != 0 {
			t.Errorf("refused: %v", refused)
		}
		testwait.Until(t, "it is said what is dropped", func() bool { return l.Status().Exports[1].DroppedMsgs == 5 })
		h = startHub(t, h.dir, addr, nil)
		testwait.Until(t, "there is room again", func() bool {
			_, err := js.Publish(ctx, "A", []byte("x"))
			return err == nil
		})
		testwait.Until(t, "the hub has the rest", func() bool { return last(h, "PLANT_B") == 10 && last(h, "PLANT_A") == 11 })
		testwait.Until(t, "acknowledged", func() bool { st := l.Status().Exports; return st[0].Through == 11 && st[1].Through == 15 })
		if st := l.Status().Exports; st[0].GapMsgs != 0 || st[0].DroppedMsgs != 0 || st[1].DroppedMsgs != 5 || st[1].GapMsgs != 5 {
			t.Errorf("%+v", st)
		}

		// Once the export is removed, the stream retains no messages for it.
		l.Close()
		for range 10 {
			if _, err := js.Publish(ctx, "A", []byte("x")); err != nil && len(a.Holds()) == 0 {
				t.Fatal(err)
			}
		}
		log := new(bytes.Buffer)
		export.Settle(edge.engine, nil, func(string, string, string) bool { return false }, slog.New(slog.NewTextHandler(log, nil)))
		if _, err := js.Publish(ctx, "A", []byte("x")); err != nil || len(a.Holds()) != 0 {
			t.Errorf("holds %+v, %v", a.Holds(), err)
		}
		if !strings.Contains(log.String(), "an export was removed before the hub had all its messages") || !strings.Contains(log.String(), "messages=10") {
			t.Errorf("log: %s", log)
		}
	})
}

// If the edge's stream is stored in memory, a restart of the edge loses the messages that the hub
// does not have yet.
func TestBacklogInMemoryIsLost(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}, Storage: jetstream.MemoryStorage}); err != nil {
			t.Fatal(err)
		}
		to := transfer.Export{Stream: "READINGS", To: "PLANT"}
		l := startEdge(t, edge, h, to)
		publish(t, js, 1, 5)
		testwait.Until(t, "acknowledged", func() bool { return l.Status().Exports[0].Through == 5 })
		outage(t, h, l)
		publish(t, js, 6, 3)
		l.Close()
		edge.stop()
		got := startEdge(t, startNode(t, edge.dir), h, to).Status().Exports[0].Ledger
		if lost := got.Lost.Total(); got.Stored != 5 || got.Waiting != 0 || lost.Msgs != 3 || lost.Unknown {
			t.Errorf("%+v", got)
		}
	})
}
