package ingest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/ingest"
	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/formats"
	"petiole/sync/export"
	"petiole/sync/frame"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

// nextHashes has the hashes that the edges' links use in turn. If it is empty, they negotiate.
var nextHashes []frame.Hash

// withEachHash is simulate with either hash, and with another one for each start of a link.
func withEachHash(t *testing.T, test func(*testing.T)) {
	t.Helper()
	for name, hashes := range map[string][]frame.Hash{
		"xxHash": nil, "SHA-256": {frame.SHA256}, "xxHash first": {frame.XXH64, frame.SHA256}, "SHA-256 first": {frame.SHA256, frame.XXH64},
	} {
		nextHashes = hashes
		subtest(t, name, test)
	}
	nextHashes = nil
}

func statesOf(n *node) export.StateStore {
	states := export.Meta(n.engine.Meta())
	if len(nextHashes) > 0 {
		h := nextHashes[0]
		if nextHashes = append(nextHashes[1:], h); h == frame.SHA256 {
			return fixedFormat{states}
		}
	}
	return states
}

type fixedFormat struct{ export.StateStore }

func (fixedFormat) PutVersion(string, []byte, byte) error { return errors.ErrUnsupported }

// wantHash checks the export's position at the hub, and whether the edge's store has the format of xxHash.
func wantHash(t *testing.T, h *hub, edge *node, want frame.Hash, raised bool) {
	t.Helper()
	s, _ := h.engine.Stream("PLANT")
	for _, p := range s.Positions() {
		if got := frame.Chain(p.Chain).Hash(); got != want {
			t.Errorf("the hub has hash %d, want %d", got, want)
		}
	}
	if mark, err := export.Meta(edge.engine.Meta()).Get("xxh64"); err != nil || (len(mark) > 0) != raised {
		t.Errorf("the format's mark is %v, want one: %v (%v)", mark, raised, err)
	}
}

func TestTheFormatGuardsUnacknowledgedBatches(t *testing.T) {
	simulate(t, func(t *testing.T) {
		trial := formats.NewLimit(formats.Version{Store: 8, Rules: formats.Current().Rules})
		edge := startNode(t, t.TempDir(), func(o *engine.Options) { o.Limit = trial })
		h := startHub(t, t.TempDir(), "127.0.0.1:0", nil)
		if _, err := edge.engine.EnsureStream(api.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		js, sent := connect(t, edge), 0
		sell := func() {
			publish(t, js, sent+1, 10)
			sent += 10
			time.Sleep(time.Second)
		}
		start := func(user string) *link.Edge {
			defer sell()
			return startUser(t, edge, h, user, transfer.Export{Stream: "READINGS", To: "PLANT"})
		}
		limit := func(msgs int64) {
			hub := connect(t, h.node)
			s, err := hub.Stream(t.Context(), "PLANT")
			if err == nil {
				cfg := s.CachedInfo().Config
				cfg.MaxMsgs, cfg.Discard = msgs, jetstream.DiscardNew
				_, err = hub.UpdateStream(t.Context(), cfg)
			}
			if err != nil {
				t.Fatal(err)
			}
		}

		l := start("edge")
		wantHash(t, h, edge, frame.SHA256, false)
		l.Close()

		trial.Lift()
		l = start("edge")
		wantHash(t, h, edge, frame.XXH64, true)
		l.Close()
		wantHash(t, h, edge, frame.XXH64, false)
		start("stranger").Close() // a backlog alone needs no format
		wantHash(t, h, edge, frame.XXH64, false)

		l = start("edge")
		limit(int64(sent + 3))
		sell()
		l.Close()
		wantHash(t, h, edge, frame.XXH64, true)
		start("stranger").Close()
		wantHash(t, h, edge, frame.XXH64, true)

		limit(1000) // a single hub's stream that can fill up
		start("edge").Close()
		wantHash(t, h, edge, frame.SHA256, false)
		check(t, h, "PLANT", sent)
	})
}

// The stream's leader decides, because the edge's node may belong to another cluster.
func TestXXH64WaitsForAllNodes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n, view := startNode(t, t.TempDir()), &ledByB{name: "b"}
		b := ingest.New(ingest.Options{Engine: n.engine, Cluster: view})
		a := ingest.New(ingest.Options{Engine: n.engine, Cluster: &ledByB{name: "a", b: b}})
		defer b.Close()
		defer a.Close()
		for _, old := range []bool{true, false} {
			view.old.Store(old)
			x := openPlant(t, n, a, false, api.StreamConfig{Name: "A"})
			pos, _ := x.Position()
			batch := frame.Batch{Chain: (&frame.Chainer{Hash: frame.XXH64}).Gap(frame.Chain{}, frame.Gap{})}
			if err := x.Ingest(t.Context(), &batch, func(frame.Position, error) {}); pos.XXH64 == old || (err != nil) != old {
				t.Errorf("with an old node: %v; offered: %v; a batch gets %v", old, pos.XXH64, err)
			}
		}
	})
}
