package ingest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/ingest"
	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/testwait"
	"petiole/sync/transfer"
)

// An export goes on when the message that did not fit is deleted at the edge.
func TestDeletedMessageEndsTheShortage(t *testing.T) {
	for name, c := range map[string]struct {
		before uint64
		wait   time.Duration
	}{"the first": {0, time.Minute}, "a later one": {1, 6 * time.Minute}} {
		subtest(t, name, func(t *testing.T) {
			ctx := t.Context()
			edge, h, js, hjs := pair(t, nil)
			_, err := hjs.CreateStream(ctx, jetstream.StreamConfig{Name: "PLANT", MaxBytes: 5000, Discard: jetstream.DiscardNew})
			must(t, err)
			s, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}})
			must(t, err)
			for _, size := range []int{1, 9000, 1}[1-c.before:] {
				_, err = js.Publish(ctx, "readings.a", make([]byte, size))
				must(t, err)
			}
			l := startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
			testwait.Until(t, "the refusal", func() bool { return strings.Contains(l.Status().Exports[0].LastError, "delete that message") })
			must(t, s.DeleteMsg(ctx, c.before+1))
			time.Sleep(c.wait)
			if got := last(h, "PLANT"); got != c.before+1 {
				t.Errorf("the hub has %d messages", got)
			}
		})
	}
}

// Whatever is full, the ledger has what the hub has stored, and the edge sends nothing until there is room.
func TestFullHubGetsNothingAgain(t *testing.T) {
	for name, c := range map[string]struct {
		stream api.StreamConfig
		server int64
	}{"the stream": {stream: api.StreamConfig{MaxMsgs: 70, Discard: api.DiscardNew}}, "the server": {server: 10_000}} {
		subtest(t, name, func(t *testing.T) {
			edge := startNode(t, t.TempDir())
			h := startHub(t, t.TempDir(), "127.0.0.1:0", func(o *ingest.Options) { o.Template = c.stream }, func(o *engine.Options) { o.MaxStore = c.server })
			js := connect(t, edge)
			_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}})
			must(t, err)
			publish(t, js, 1, 500)
			l := startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
			time.Sleep(time.Second)
			publish(t, js, 501, 20)
			time.Sleep(time.Minute)
			before := h.link.Connections()[0].Msgs
			time.Sleep(time.Minute)
			if again := h.link.Connections()[0].Msgs - before; again > 0 {
				t.Errorf("the edge has sent %d messages again", again)
			}
			stored := last(h, "PLANT")
			if got := l.Status().Exports[0].Ledger; got.Stored != stored || got.Waiting != 520-stored || got.Waiting == 0 {
				t.Errorf("the hub has %d messages, and the ledger is %+v", stored, got)
			}
			s, err := connect(t, h.node).Stream(t.Context(), "PLANT")
			must(t, err)
			must(t, s.Purge(t.Context()))
			testwait.Until(t, "more messages", func() bool { return last(h, "PLANT") > stored })
		})
	}
}

// A source that is added to the hub's stream stops the export at once, and not at the next connection.
func TestAddedSourceIsReported(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := t.Context()
		edge, h, js, hjs := pair(t, nil)
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}})
		must(t, err)
		publish(t, js, 1, 1)
		l := startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
		testwait.Until(t, "acknowledged", through(l, 1))
		s, err := hjs.Stream(ctx, "PLANT")
		must(t, err)
		cfg := s.CachedInfo().Config
		cfg.Sources = []*jetstream.StreamSource{{Name: "WEB"}}
		_, err = hjs.UpdateStream(ctx, cfg)
		must(t, err)
		publish(t, js, 2, 1)
		testwait.Until(t, "the refusal", func() bool { return strings.Contains(l.Status().Exports[0].LastError, "or sources") })
		cfg.Sources = nil
		_, err = hjs.UpdateStream(ctx, cfg)
		must(t, err)
		testwait.Until(t, "acknowledged", through(l, 2))
		check(t, h, "PLANT", 2)
	})
}
