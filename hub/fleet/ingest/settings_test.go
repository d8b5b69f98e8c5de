package ingest_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/ingest"
	"petiole/internal/fleet"
	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

// pair starts an edge and a hub, and connects a client to each.
func pair(t *testing.T, mod func(*ingest.Options), mods ...func(*engine.Options)) (edge *node, h *hub, js, hjs jetstream.JetStream) {
	t.Helper()
	dir := t.TempDir()
	edge = startNode(t, filepath.Join(dir, "edge"))
	h = startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", mod, mods...)
	return edge, h, connect(t, edge), connect(t, h.node)
}

func through(l *link.Edge, n uint64) func() bool {
	return func() bool { return l.Status().Exports[0].Through == n }
}

// A work queue with a small limit forwards any number of messages, however rarely the hub syncs its
// disk.
func TestSmallQueue(t *testing.T) {
	for name, limit := range map[string]jetstream.StreamConfig{
		"messages": {MaxMsgs: 7},
		"bytes":    {MaxBytes: 500},
		"synced":   {MaxMsgs: 7},
	} {
		subtest(t, name, func(t *testing.T) {
			edge, h, js, hjs := pair(t, func(o *ingest.Options) { o.Patience = 10 * testwait.Patience }, func(o *engine.Options) {
				if name == "synced" {
					o.SyncInterval = 10 * testwait.Patience
				}
			})
			ctx := context.Background()
			if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"readings.>"}}); err != nil {
				t.Fatal(err)
			}
			publish(t, js, 1, 100)
			limit.Name, limit.Subjects, limit.Retention, limit.Discard = "PLANT", []string{"unused"}, jetstream.WorkQueuePolicy, jetstream.DiscardNew
			if _, err := hjs.CreateStream(ctx, limit); err != nil {
				t.Fatal(err)
			}
			cons, err := hjs.CreateConsumer(ctx, "PLANT", jetstream.ConsumerConfig{Durable: "w", AckPolicy: jetstream.AckExplicitPolicy})
			if err != nil {
				t.Fatal(err)
			}
			l := startEdge(t, edge, h, transfer.Export{Stream: "JOBS", To: "PLANT"})
			for i := range 100 {
				m, err := cons.Next(jetstream.FetchMaxWait(testwait.Patience))
				if err != nil {
					t.Fatalf("message %d: %v", i+1, err)
				}
				if got := m.Data()[7]; int(got) != i+1 {
					t.Fatalf("message %d is number %d", i+1, got)
				}
				if err := m.DoubleAck(ctx); err != nil {
					t.Fatal(err)
				}
			}
			testwait.Until(t, "acknowledged", through(l, 100))
			if x := l.Status().Exports[0]; x.LastError != "" || x.Regressions != 0 {
				t.Errorf("%+v", x)
			}
		})
	}
}

// Several exports of one edge find their streams at the hub full. Only one of them may wait at the
// hub. Whichever that is, each gets an error and resumes when there is space.
func TestFullStreamsBesideEachOther(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, hjs := pair(t, func(o *ingest.Options) { o.Patience = 50 * time.Millisecond })
		ctx := context.Background()
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		publish(t, js, 1, 30)
		var exports []transfer.Export
		for i := range 3 {
			name := fmt.Sprint("PLANT", i)
			if _, err := hjs.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{"unused" + name}, MaxMsgs: 10, Discard: jetstream.DiscardNew}); err != nil {
				t.Fatal(err)
			}
			exports = append(exports, transfer.Export{Stream: "READINGS", To: name})
		}
		l := startEdge(t, edge, h, exports...)
		testwait.Until(t, "all are told", func() bool {
			for i, x := range l.Status().Exports {
				if !x.Failing || !strings.Contains(x.LastError, "is full: raise its limits") || last(h, fmt.Sprint("PLANT", i)) != 10 {
					return false
				}
			}
			return true
		})
		for i := range 3 {
			s, err := hjs.Stream(ctx, fmt.Sprint("PLANT", i))
			if err != nil {
				t.Fatal(err)
			}
			cfg := s.CachedInfo().Config
			cfg.MaxMsgs = 100
			if _, err := hjs.UpdateStream(ctx, cfg); err != nil {
				t.Fatal(err)
			}
		}
		testwait.Until(t, "all go on", func() bool {
			for _, x := range l.Status().Exports {
				if x.Through != 30 {
					return false
				}
			}
			return true
		})
		check(t, h, "PLANT0", 30)
		check(t, h, "PLANT2", 30)
	})
}

// The hub's report on its edges counts the messages that the hub's stream rejects as lost. It does
// not count messages that were deleted.
func TestRejectedAreLost(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, hjs := pair(t, nil)
		ctx := t.Context()
		s, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"r"}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := hjs.CreateStream(ctx, jetstream.StreamConfig{Name: "PLANT", MaxMsgSize: 100}); err != nil {
			t.Fatal(err)
		}
		for _, size := range []int{1, 200, 1, 200, 1} {
			if _, err := js.Publish(ctx, "r", make([]byte, size)); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.DeleteMsg(ctx, 3); err != nil {
			t.Fatal(err)
		}
		testwait.Until(t, "acknowledged", through(startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"}), 5))
		export := func() fleet.Export { return h.link.Fleet(time.Now())[0].Exports[0] }
		testwait.Until(t, "the report", func() bool { return export().Ledger != nil && export().Waiting == 0 })
		if x := export(); x.Lost != 2 || x.Rejected != 2 {
			t.Errorf("%+v, want 2 lost and rejected", x)
		}
	})
}

// A hub's stream with a republish setting republishes exported messages like those of the hub's own
// clients.
func TestRepublished(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, hjs := pair(t, nil)
		ctx := context.Background()
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		if _, err := hjs.CreateStream(ctx, jetstream.StreamConfig{
			Name: "PLANT", Subjects: []string{"unused"}, RePublish: &jetstream.RePublish{Source: "readings.>", Destination: "live.>"},
		}); err != nil {
			t.Fatal(err)
		}
		sub, err := hjs.Conn().SubscribeSync("live.>")
		if err != nil {
			t.Fatal(err)
		}
		if err := hjs.Conn().Flush(); err != nil {
			t.Fatal(err)
		}
		startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
		publish(t, js, 1, 9)
		for i := range 9 {
			m, err := sub.NextMsg(testwait.Patience)
			if err != nil {
				t.Fatal(err)
			}
			before := fmt.Sprint(max(0, i+1-3)) // the sequence of the previous message on the same subject; the test rotates through three subjects
			if m.Subject != fmt.Sprint("live.line", i%3) || m.Header.Get("Nats-Sequence") != fmt.Sprint(i+1) || m.Header.Get("Nats-Last-Sequence") != before || m.Header.Get("Unit") != "bar" {
				t.Errorf("message %d: %s %v", i+1, m.Subject, m.Header)
			}
		}
	})
}

// The edge notices at once that the hub's stream is deleted, not only with the next message.
func TestDeletedAtTheHubWhileIdle(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, hjs := pair(t, nil)
		ctx := context.Background()
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		publish(t, js, 1, 50)
		l := startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
		testwait.Until(t, "replayed", through(l, 50))
		if err := hjs.DeleteStream(ctx, "PLANT"); err != nil {
			t.Fatal(err)
		}
		testwait.Until(t, "filled again", func() bool { return last(h, "PLANT") == 50 })
		check(t, h, "PLANT", 50)
		for who, text := range map[string]string{"edge": l.Status().Exports[0].LastError, "hub": h.link.Status().LastError} {
			if !strings.Contains(text, `stream "PLANT" was removed at the hub`) {
				t.Errorf("the %s says %q", who, text)
			}
		}
	})
}

// The hub keeps the position of an idle export, however often another exported stream of the same
// edge is recreated.
func TestQuietExportBesideManyLives(t *testing.T) {
	simulate(t, func(t *testing.T) {
		edge, h, js, _ := pair(t, nil)
		ctx := context.Background()
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "QUIET", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		publish(t, js, 1, 10)
		l := startEdge(t, edge, h, transfer.Export{Stream: "QUIET", To: "PLANT"}, transfer.Export{Stream: "DAY", To: "PLANT"})
		testwait.Until(t, "quiet one", through(l, 10))
		for i := range 257 {
			if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "DAY", Subjects: []string{"day"}, Storage: jetstream.MemoryStorage}); err != nil {
				t.Fatal(err)
			}
			if _, err := js.Publish(ctx, "day", nil); err != nil {
				t.Fatal(err)
			}
			testwait.Until(t, "day", func() bool { return last(h, "PLANT") == uint64(11+i) })
			if err := js.DeleteStream(ctx, "DAY"); err != nil {
				t.Fatal(err)
			}
		}
		l.Close()
		l = startEdge(t, edge, h, transfer.Export{Stream: "QUIET", To: "PLANT"})
		publish(t, js, 11, 1)
		testwait.Until(t, "acknowledged", through(l, 11))
		st, _ := h.engine.Stream("PLANT")
		seen := map[string]int{}
		if err := readable(t, st).Range(1, func(m storage.Message) bool { seen[m.Subject+string(m.Data)]++; return true }); err != nil {
			t.Fatal(err)
		}
		delete(seen, "day")
		for what, n := range seen {
			if n != 1 {
				t.Errorf("%q has arrived %d times", what, n)
			}
		}
		if len(seen) != 11 {
			t.Errorf("%d messages of the quiet export", len(seen))
		}
	})
}

// A full stream at the hub that is then sealed refuses later batches, even those without messages.
func TestSealedWhileFull(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := startNode(t, t.TempDir())
		if _, err := n.engine.EnsureStream(api.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxMsgs: 1, Discard: api.DiscardNew}); err != nil {
			t.Fatal(err)
		}
		targets := ingest.New(ingest.Options{Engine: n.engine, Patience: time.Millisecond})
		uid := exportdata.UID{9}
		target, err := targets.Open(t.Context(), &auth.Identity{EdgeID: "E", Streams: []string{"*"}}, &frame.Offer{ID: 1, Stream: "S", To: "S", UID: uid})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := connect(t, n).Publish(t.Context(), "s", nil); err != nil {
			t.Fatal(err)
		}
		s, _ := n.engine.Stream("S")
		if err := s.Reconfigure(func(c *api.StreamConfig) { c.Sealed = true }); err != nil {
			t.Fatal(err)
		}
		seed := exportdata.Seed(uid, 1, 1)
		for name, b := range map[string]*frame.Batch{
			"a gap":     {Gaps: []exportdata.Gap{{First: 1, Last: 1, Reason: exportdata.GapRemoved}}},
			"a message": {Msgs: []exportdata.Msg{{Seq: 1, Subject: "s"}}},
		} {
			b.Incarnation, b.Base, b.First, b.Through, b.Prev = 1, 1, 1, 1, seed
			done := make(chan error, 1)
			if err := target.Ingest(t.Context(), b, func(_ frame.Position, err error) { done <- err }); err != nil {
				t.Fatal(err)
			}
			if err := <-done; err == nil {
				t.Errorf("%s is taken", name)
			}
		}
	})
}
