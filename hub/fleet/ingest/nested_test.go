package ingest_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"

	"petiole/hub/fleet/ingest"
	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// The lines of a header block, each followed by a bar.
const (
	ofGateway = "Petiole-Edge: gw|Petiole-Stream: S|Petiole-Sequence: 7|Petiole-Time: 2026-01-01T00:00:00Z|"
	nested    = "Petiole-Edge: plant / gw|Petiole-Stream: S|Petiole-Sequence: 7|Petiole-Time: 2026-01-01T00:00:00Z|"
	viaPlant  = "Petiole-Site: plant|"
)

// plantExport is an export that asks for nested origins.
type plantExport struct {
	transfer.Target
	t      *testing.T
	stream *engine.Stream
}

func openPlant(t *testing.T, n *node, targets *ingest.Targets, site bool, cfg api.StreamConfig) plantExport {
	t.Helper()
	s, err := n.engine.EnsureStream(cfg)
	if err != nil {
		t.Fatal(err)
	}
	id := &auth.Identity{EdgeID: "P", Name: "plant", Site: site, Streams: []string{cfg.Name}}
	target, err := targets.Open(t.Context(), id, &frame.Offer{ID: 1, To: cfg.Name, Nested: true})
	if err != nil {
		t.Fatal(err)
	}
	return plantExport{target, t, s}
}

// send exports one batch, with a message for each header block.
func (x plantExport) send(subject string, headers ...string) error {
	pos, known := x.stream.Position("P", exportdata.UID{})
	if !known {
		pos.Chain = exportdata.Seed(exportdata.UID{}, 1, 1)
	}
	b := frame.Batch{Incarnation: 1, Base: 1, First: pos.Through + 1, Through: pos.Through, Prev: pos.Chain, Chain: pos.Chain}
	for _, h := range headers {
		m := exportdata.Msg{Seq: b.Through + 1, Subject: subject, Header: []byte(strings.ReplaceAll("NATS/1.0|"+h+"|", "|", "\r\n"))}
		m.Data = []byte{byte(m.Seq)} // equal messages would be repeats
		b.Msgs, b.Through, b.Chain = append(b.Msgs, m), m.Seq, new(exportdata.Chainer).Msg(b.Chain, m.Seq, m.Subject, m.Header, m.Data)
	}
	done := make(chan error, 1)
	if err := x.Ingest(x.t.Context(), &b, func(_ frame.Position, err error) { done <- err }); err != nil {
		return err
	}
	return <-done
}

// stores sends a batch, and compares the headers that the stream has added for it.
func (x plantExport) stores(subject string, sent []string, want ...string) {
	x.t.Helper()
	from, got := x.stream.State().Last+1, []string{}
	err := errors.Join(x.send(subject, sent...), x.stream.Range(from, func(m storage.Message) bool {
		got = append(got, strings.TrimSuffix(strings.TrimPrefix(strings.ReplaceAll(string(m.Header), "\r\n", "|"), "NATS/1.0|"), "|"))
		return true
	}))
	if err != nil || !slices.Equal(got, want) {
		x.t.Errorf("sent %q\nstored %q\nwant %q (%v)", sent, got, want, err)
	}
}

func TestNestedOrigins(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := startNode(t, t.TempDir())
		targets := ingest.New(ingest.Options{Engine: n.engine})
		x := openPlant(t, n, targets, true, api.StreamConfig{Name: "A"})
		edited := func(from, to string) string { return strings.Replace(ofGateway, from, to, 1) }
		for _, c := range []struct{ sent, stored string }{
			{"A: b|", "A: b|"},
			{"Summary-Id: 1|" + ofGateway + "Nats-Stream-Source: S 1|", "Summary-Id: 1|" + nested + "Nats-Stream-Source: S 1|" + viaPlant},
			{"petiole-edge: x|A: b|" + ofGateway + "Petiole-Republished: s|X: y\rPetiole-Edge: x|Nmqtt-Prop: Petiole-Edge=x|", "A: b|" + nested + viaPlant},
			{"Nats-Scheduler: s|" + ofGateway, "Nats-Scheduler: s|" + nested + viaPlant},
			{ofGateway + "Nats-Scheduler: s|", "Nats-Scheduler: s|"},
			{ofGateway + "Petiole-Copied: true|", ""},
			{ofGateway + "Petiole-Edge: x|", ""},
			{ofGateway + "Petiole-Site: x|", ""},
			{"Petiole-Edge: x|", ""},
			{edited("gw", "gw\rPetiole-Edge: x"), ""},
			{edited("gw", " "), ""},
			{edited("gw", strings.Repeat("g", 256)), ""},
			{edited("7", "-7"), ""},
			{edited("2026", "soon"), ""},
		} {
			x.stores("s", []string{ofGateway, c.sent, ofGateway}, nested+viaPlant, c.stored, nested+viaPlant)
		}
		two := []string{ofGateway, ofGateway}
		openPlant(t, n, targets, false, api.StreamConfig{Name: "NO_SITE"}).stores("s", two, "", "")

		x = openPlant(t, n, targets, true, api.StreamConfig{Name: "SMALL", MaxMsgSize: 1})
		x.stores("s", two, nested+viaPlant, nested+viaPlant)
		if pos, _ := x.stream.Position("P", exportdata.UID{}); len(pos.History) != 1 {
			t.Errorf("one batch took %d records", len(pos.History))
		}

		objects := api.StreamConfig{Name: "OBJ_F", Metadata: map[string]string{engine.MetaIngest: "true"}}
		objects.BucketFrom(objects.Name)
		openPlant(t, n, targets, true, objects).stores("$O.F.C.1", two, "Petiole-Sequence: 1|", "Petiole-Sequence: 2|")
	})
}

// ledByB is a node's view of a cluster whose node b leads all streams.
type ledByB struct {
	ingest.Cluster
	name string
	b    *ingest.Targets
}

func (c *ledByB) Name() string                                        { return c.name }
func (*ledByB) Nodes() int                                            { return 1 }
func (*ledByB) Leader(_, _ string) string                             { return "b" }
func (*ledByB) Home(_, _ string) string                               { return "" }
func (*ledByB) Locate(_ context.Context, _, _ string) (string, error) { return "b", nil }

func (c *ledByB) Dial(context.Context, string) (net.Conn, error) {
	here, there := net.Pipe()
	go c.b.Serve(c.name, there)
	return here, nil
}

func TestOriginsNestThroughARelay(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n, view := startNode(t, t.TempDir()), &ledByB{name: "b"}
		b := ingest.New(ingest.Options{Engine: n.engine, Cluster: view})
		a := ingest.New(ingest.Options{Engine: n.engine, Cluster: &ledByB{name: "a", b: b}})
		defer b.Close()
		defer a.Close()
		openPlant(t, n, a, true, api.StreamConfig{Name: "A"}).stores("s", []string{ofGateway}, nested+viaPlant)
	})
}
