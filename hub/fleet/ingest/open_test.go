package ingest_test

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/ingest"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// A wildcard in an edge's permissions lets it write to new streams, and to streams that only edges
// write to. A stream that has messages of the hub's own clients must be named explicitly.
func TestWildcardSparesTheHubsOwn(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := startNode(t, t.TempDir())
		js := connect(t, n)
		ctx := context.Background()
		for _, c := range []jetstream.StreamConfig{
			{Name: "KV_own", Subjects: []string{"own.>"}},
			{Name: "DRAINED", Subjects: []string{"drained.>"}, Retention: jetstream.WorkQueuePolicy},
			{Name: "FRESH", Subjects: []string{"fresh.>"}, FirstSeq: 100},
			{Name: "FILLED", Subjects: []string{"filled.>"}},
		} {
			if _, err := js.CreateStream(ctx, c); err != nil {
				t.Fatal(err)
			}
		}
		targets := ingest.New(ingest.Options{Engine: n.engine})
		open := func(stream string, may ...string) (transfer.Target, error) {
			return targets.Open(ctx, &auth.Identity{EdgeID: "E", User: "u", Streams: may}, &frame.Offer{ID: 1, To: stream, UID: exportdata.UID{9}})
		}
		target, err := open("FILLED", "*")
		if err != nil {
			t.Fatal(err)
		}
		var b frame.Builder
		b.Reset(1, 1, 1, 1, exportdata.Seed(exportdata.UID{9}, 1, 1))
		b.Msg(1, "s", nil, nil)
		take(t, target, &b)
		for _, subject := range []string{"own.a", "drained.a", "filled.a"} {
			if _, err := js.Publish(ctx, subject, nil); err != nil {
				t.Fatal(err)
			}
		}
		if s, err := js.Stream(ctx, "DRAINED"); err != nil || s.Purge(ctx) != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			stream string
			may    []string
			denied bool
		}{
			{"KV_own", []string{"*"}, true},
			{"KV_own", []string{"A", "KV_*"}, true},
			{"KV_own", []string{"*", "KV_own"}, false},
			{"DRAINED", []string{"*"}, true},
			{"FRESH", []string{"*"}, false},
			{"FILLED", []string{"F*"}, false},
			{"NEW", []string{"*"}, false},
		} {
			_, err := open(c.stream, c.may...)
			var fe *frame.Error
			if c.denied != (errors.As(err, &fe) && fe.Code == frame.CodeDenied && strings.Contains(fe.Text, "name it")) || !c.denied && err != nil {
				t.Errorf("%s by %q: %v, want denied %v", c.stream, c.may, err, c.denied)
			}
		}

		// A wildcard right covers an existing stream only if edges have written all of its messages.
		// One edge's write to the stream is not enough.
		for _, stream := range []string{"KV_own", "FRESH"} {
			if target, err = open(stream, stream); err != nil {
				t.Fatal(err)
			}
			b.Reset(1, 1, 1, 1, exportdata.Seed(exportdata.UID{9}, 1, 1))
			b.Msg(1, "s", nil, nil)
			take(t, target, &b)
		}
		for stream, denied := range map[string]bool{"KV_own": true, "FILLED": true, "FRESH": false} {
			_, err := targets.Open(ctx, &auth.Identity{EdgeID: "OTHER", Streams: []string{"*"}}, &frame.Offer{ID: 1, To: stream})
			if (err != nil) != denied {
				t.Errorf("%s by another edge: %v, want denied %v", stream, err, denied)
			}
		}
	})
}

// Both the edge and the hub report why an export to a stream of the hub's own clients is refused,
// and that stream stays unchanged.
func TestWildcardRefusalIsSaid(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		edge := startNode(t, filepath.Join(dir, "edge"))
		h := startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", nil)
		js, hjs := connect(t, edge), connect(t, h.node)
		ctx := context.Background()
		for _, js := range []jetstream.JetStream{js, hjs} {
			if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "PLANT", Subjects: []string{"readings.>"}}); err != nil {
				t.Fatal(err)
			}
			publish(t, js, 1, 3)
		}
		l := startEdge(t, edge, h, transfer.Export{Stream: "PLANT"})
		testwait.Until(t, "the cause in the edge's status", func() bool {
			return strings.Contains(l.Status().Exports[0].LastError, "name it in the streams of this user")
		})
		if text := h.link.Status().LastError; !strings.Contains(text, "name it in the streams of this user") {
			t.Errorf("the hub says %q", text)
		}
		check(t, h, "PLANT", 3)
	})
}
