package ingest_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/ingest"
	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/simnet/simtransport"
	"petiole/internal/testkit/storetest"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/link"
	"petiole/sync/transfer"
	"petiole/sync/transport"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

// network is the transport for the links between edge and hub in the running test. Outside of
// simulate it is nil, which selects QUIC.
var network transport.Transport

// simulate runs a test on a simulated clock and network. The test must not be parallel.
func simulate(t *testing.T, test func(*testing.T)) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		network = simtransport.New()
		t.Cleanup(func() {
			time.Sleep(testwait.Patience) // let sleeping goroutines finish, because the simulated clock stops when the test ends
			network = nil
		})
		test(t)
	})
}

// subtest is t.Run with simulate.
func subtest(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { simulate(t, test) })
}

// timing has short delays, so that edges reconnect quickly.
var timing = link.Timing{
	Reconnect: 100 * time.Millisecond, Attempt: 2 * time.Second, Ping: 100 * time.Millisecond,
	Idle: 6 * time.Second, RetryMin: 200 * time.Millisecond, RetryMax: time.Second,
}

// node is a broker with a JetStream engine, as both the edge and the hub program have.
type node struct {
	t      testing.TB
	dir    string
	broker *broker.Server
	engine *engine.Engine
}

func startNode(t testing.TB, dir string, mods ...func(*engine.Options)) *node {
	t.Helper()
	n := &node{t: t, dir: dir}
	o := engine.Options{Dir: dir}
	for _, mod := range mods {
		mod(&o)
	}
	n.broker, n.engine = enginetest.Start(t, o)
	return n
}

func (n *node) stop() { enginetest.Stop(n.t, n.broker, n.engine) }

type hub struct {
	*node
	link *link.Hub
}

func startHub(t testing.TB, dir, listen string, mod func(*ingest.Options), mods ...func(*engine.Options)) *hub {
	t.Helper()
	h := &hub{node: startNode(t, dir, mods...)}
	o := ingest.Options{Engine: h.engine}
	if mod != nil {
		mod(&o)
	}
	conf := link.HubOptions{
		Targets: ingest.New(o), Log: o.Log, Transport: network,
		Config: link.HubConfig{
			Listen: listen, Name: "hub", TLS: auth.ServerTLS{Dir: dir}, Timing: timing,
			Users: []auth.User{{Name: "edge", Password: "pw", Streams: []string{"PLANT*", "KV_*", "OBJ_*"}}},
		},
	}
	var err error
	if h.link, err = link.NewHub(conf); err == nil {
		err = h.link.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(h.stop)
	return h
}

func (h *hub) stop() {
	h.link.Close()
	h.node.stop()
}

func startEdge(t testing.TB, n *node, h *hub, exports ...transfer.Export) *link.Edge {
	t.Helper()
	return startUser(t, n, h, "edge", exports...)
}

func connect(t testing.TB, n *node) jetstream.JetStream {
	t.Helper()
	nc, err := nats.Connect("", nats.InProcessServer(n.broker), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	return js
}

func publish(t testing.TB, js jetstream.JetStream, from, n int) {
	t.Helper()
	for i := range n {
		d := binary.BigEndian.AppendUint64(nil, uint64(from+i))
		m := &nats.Msg{Subject: fmt.Sprintf("readings.line%d", i%3), Data: d, Header: nats.Header{"Unit": {"bar"}}}
		if _, err := js.PublishMsgAsync(m, jetstream.WithStallWait(testwait.Patience)); err != nil {
			t.Fatal(err)
		}
	}
	select {
	case <-js.PublishAsyncComplete():
	case <-time.After(testwait.Patience):
		t.Fatal("publishing does not complete")
	}
}

// check verifies that the hub's stream holds the numbers from 1 to n in order.
func check(t *testing.T, h *hub, name string, n int) {
	t.Helper()
	s, ok := h.engine.Stream(name)
	if !ok {
		t.Fatalf("no stream %s at the hub", name)
	}
	testwait.Until(t, "what is acknowledged to be read", func() bool { return last(h, name) >= uint64(n) }) // acknowledged messages may become readable a moment later
	next := uint64(1)
	err := s.Range(1, func(m storage.Message) bool {
		if got := binary.BigEndian.Uint64(m.Data); got != next || !strings.HasPrefix(m.Subject, "readings.line") || !strings.Contains(string(m.Header), "Unit: bar") {
			t.Fatalf("message %d of the hub is %q %q with number %d, want %d", m.Seq, m.Subject, m.Header, got, next)
		}
		next++
		return true
	})
	if err != nil || next != uint64(n)+1 {
		t.Fatalf("hub holds %d messages, want %d (%v)", next-1, n, err)
	}
}

// readable waits until the stream's methods Range and DurableState show all messages that it has
// applied, and returns the stream. The method State shows them a moment earlier.
func readable(t *testing.T, s *engine.Stream) *engine.Stream {
	t.Helper()
	applied := s.State().Last
	testwait.Until(t, "applied messages to be readable", func() bool { return s.DurableState().Last >= applied })
	return s
}

// outage stops the hub and waits until the edge has noticed. Before that, the edge counts new
// messages as in flight.
func outage(t *testing.T, h *hub, l *link.Edge) {
	t.Helper()
	h.stop()
	testwait.Until(t, "the link to end", func() bool { return !l.Status().Connected })
}

func last(h *hub, name string) uint64 {
	if s, ok := h.engine.Stream(name); ok {
		return s.DurableState().Last
	}
	return 0
}

func TestEdgeToHub(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		edge := startNode(t, filepath.Join(dir, "edge"))
		hubDir := filepath.Join(dir, "hub")
		h := startHub(t, hubDir, "127.0.0.1:0", nil)
		addr := h.link.Addr().String()
		js := connect(t, edge)
		ctx := context.Background()
		// The link comes up before the stream exists.
		l := startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
		testwait.Until(t, "connected", func() bool { return l.Status().Connected })
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		publish(t, js, 1, 3000)
		testwait.Until(t, "replayed", func() bool { return last(h, "PLANT") == 3000 })

		// The hub's clients read the exported stream like any other.
		hjs := connect(t, h.node)
		cons, err := hjs.OrderedConsumer(ctx, "PLANT", jetstream.OrderedConsumerConfig{})
		if err != nil {
			t.Fatal(err)
		}
		m, err := cons.Next()
		if err != nil || binary.BigEndian.Uint64(m.Data()) != 1 || m.Headers().Get("Unit") != "bar" {
			t.Fatalf("first message at the hub: %v, %v", m, err)
		}

		// Stop and restart the hub twice while publishing continues.
		for round := range 2 {
			h.stop()
			publish(t, js, 3001+1000*round, 1000)
			h = startHub(t, hubDir, addr, nil)
			testwait.Until(t, "replayed", func() bool { return last(h, "PLANT") == uint64(4000+1000*round) })
		}
		check(t, h, "PLANT", 5000)

		// The edge restarts, and resumes at the hub's position.
		l.Close()
		edge.stop()
		edge = startNode(t, edge.dir)
		js = connect(t, edge)
		l = startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
		publish(t, js, 5001, 500)
		testwait.Until(t, "acknowledged", func() bool {
			x := l.Status().Exports[0]
			return x.Through == 5500 && x.LagMsgs == 0
		})
		check(t, h, "PLANT", 5500)
		if x := l.Status().Exports[0]; x.Incarnation != 1 || x.Regressions != 0 || x.Sent != 500 {
			t.Errorf("after the restart %+v", x)
		}
	})
}

func TestGapsReachTheHub(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		edge := startNode(t, filepath.Join(dir, "edge"))
		h := startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", nil)
		js := connect(t, edge)
		ctx := context.Background()
		s, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}, MaxMsgs: 100})
		if err != nil {
			t.Fatal(err)
		}
		publish(t, js, 1, 50)
		ring := transfer.Export{Stream: "READINGS", To: "PLANT", ExportSettings: dropsOldest}
		l := startEdge(t, edge, h, ring)
		testwait.Until(t, "replayed", through(l, 50))
		l.Close()
		publish(t, js, 51, 150) // that makes 200 messages in all, of which the edge's stream keeps the last hundred
		if err := s.DeleteMsg(ctx, 150); err != nil {
			t.Fatal(err)
		}
		l = startEdge(t, edge, h, ring)
		testwait.Until(t, "acknowledged", func() bool { return l.Status().Exports[0].Through == 200 })
		st, _ := h.engine.Stream("PLANT")
		es, _ := edge.engine.Stream("READINGS")
		p, ok := st.Position(l.EdgeID(), es.UID())
		if !ok || p.Through != 200 || p.Gaps != 51 || p.Msgs != 149 {
			t.Errorf("position %+v", p)
		}
		if x := l.Status().Exports[0]; x.GapMsgs != 51 || x.Gaps != 2 {
			t.Errorf("edge tells %d gaps of %d", x.Gaps, x.GapMsgs)
		}
		testwait.Until(t, "what is acknowledged to be read", func() bool { return last(h, "PLANT") == 149 })
	})
}

func TestOpenRefuses(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := startNode(t, t.TempDir())
		if _, err := n.engine.EnsureStream(api.StreamConfig{Name: "MIRROR", Replicas: 1, Metadata: map[string]string{engine.MetaIngest: "true"}}); err != nil {
			t.Fatal(err)
		}
		id := &auth.Identity{EdgeID: "E", User: "u", Streams: []string{"A*", "MIRROR", "bad name"}}
		for _, c := range []struct {
			to   string
			o    ingest.Options
			code frame.Code
			text string
		}{
			{"OTHER", ingest.Options{}, frame.CodeDenied, "add it to the streams of this user"},
			{"A1", ingest.Options{NoCreate: true}, frame.CodeTarget, "create it"},
			{"bad name", ingest.Options{}, frame.CodeTarget, "name"},
			{"A1", ingest.Options{}, frame.CodeNone, ""},
		} {
			c.o.Engine = n.engine
			target, err := ingest.New(c.o).Open(t.Context(), id, &frame.Offer{ID: 1, To: c.to})
			if c.code == frame.CodeNone {
				if err != nil || target == nil {
					t.Errorf("%s: %v", c.to, err)
				}
				continue
			}
			var fe *frame.Error
			if !errors.As(err, &fe) || fe.Code != c.code || !strings.Contains(fe.Text, c.text) {
				t.Errorf("%s: %v, want code %v with %q", c.to, err, c.code, c.text)
			}
		}
		s, _ := n.engine.Stream("A1")
		if cfg := s.Config(); len(cfg.Subjects) != 0 || cfg.Metadata[engine.MetaIngest] != "true" {
			t.Errorf("created with %+v", cfg)
		}
	})
}

func TestFullStreamIsToldAndDrainsLater(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		edge := startNode(t, filepath.Join(dir, "edge"))
		h := startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", func(o *ingest.Options) {
			o.Template = api.StreamConfig{MaxMsgs: 100, Discard: api.DiscardNew}
			o.Patience = 10 * time.Millisecond
		})
		js := connect(t, edge)
		ctx := context.Background()
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		publish(t, js, 1, 150)
		l := startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
		testwait.Until(t, "the cause in the status", func() bool {
			return strings.Contains(l.Status().Exports[0].LastError, "is full: raise its limits")
		})
		hjs := connect(t, h.node)
		hs, err := hjs.Stream(ctx, "PLANT")
		if err != nil {
			t.Fatal(err)
		}
		cfg := hs.CachedInfo().Config
		cfg.MaxMsgs = -1
		if _, err := hjs.UpdateStream(ctx, cfg); err != nil {
			t.Fatal(err)
		}
		testwait.Until(t, "acknowledged", func() bool { return l.Status().Exports[0].Through == 150 })
		check(t, h, "PLANT", 150)
	})
}

// A stream that is deleted at the hub is recreated with all messages that the edge still holds.
func TestStreamDeletedAtTheHub(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		edge := startNode(t, filepath.Join(dir, "edge"))
		h := startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", nil)
		js := connect(t, edge)
		ctx := context.Background()
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		l := startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
		publish(t, js, 1, 100)
		testwait.Until(t, "replayed", func() bool { return l.Status().Exports[0].Through == 100 })
		if err := connect(t, h.node).DeleteStream(ctx, "PLANT"); err != nil {
			t.Fatal(err)
		}
		publish(t, js, 101, 10)
		testwait.Until(t, "replayed again", func() bool { return last(h, "PLANT") == 110 })
		testwait.Until(t, "the failure is past", func() bool { return !l.Status().Exports[0].Failing })
		if text, want := l.Status().Exports[0].LastError, `stream "PLANT" was removed at the hub; it is recreated and filled from the first message here`; text != "" && text != want {
			t.Errorf("the edge is told %q, want %q", text, want)
		}
		check(t, h, "PLANT", 110)
	})
}

// The limit on bytes in flight keeps a fast edge from filling the hub's memory, and never causes a
// deadlock.
func TestBudget(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		edge := startNode(t, filepath.Join(dir, "edge"))
		h := startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", func(o *ingest.Options) { o.PerExport, o.Total = 1000, 1500 })
		js := connect(t, edge)
		if _, err := js.CreateStream(context.Background(), jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		publish(t, js, 1, 5000)
		startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT1"}, transfer.Export{Stream: "READINGS", To: "PLANT2"})
		testwait.Until(t, "replayed", func() bool { return last(h, "PLANT1") == 5000 && last(h, "PLANT2") == 5000 })
		check(t, h, "PLANT1", 5000)
		check(t, h, "PLANT2", 5000)
	})
}

// An interest stream at the hub keeps no exported messages that no consumer wants. They count as lost.
func TestExportToInterestStream(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		edge := startNode(t, filepath.Join(dir, "edge"))
		h := startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", nil)
		js, hjs := connect(t, edge), connect(t, h.node)
		ctx := context.Background()
		plant, err := hjs.CreateStream(ctx, jetstream.StreamConfig{Name: "PLANT", Retention: jetstream.InterestPolicy})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "READINGS", Subjects: []string{"readings.>"}}); err != nil {
			t.Fatal(err)
		}
		l := startEdge(t, edge, h, transfer.Export{Stream: "READINGS", To: "PLANT"})
		publish(t, js, 1, 30)
		testwait.Until(t, "acknowledged", through(l, 30))
		st, _ := h.engine.Stream("PLANT")
		if n := st.State().Msgs; n != 0 {
			t.Errorf("%d messages are kept that nobody wants", n)
		}
		if _, err := plant.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", FilterSubject: "readings.line1"}); err != nil {
			t.Fatal(err)
		}
		publish(t, js, 31, 30)
		testwait.Until(t, "acknowledged", through(l, 60))
		if n := st.State().Msgs; n != 10 {
			t.Errorf("%d messages are kept, want 10", n)
		}
		if x := l.Status().Exports[0]; x.Ledger.Stored != 10 || x.Lost() != 50 || st.Own() {
			t.Errorf("the ledger is %+v; the stream has messages of its own: %v", x.Ledger, st.Own())
		}
	})
}

// take passes a batch to a target, and returns a weak pointer to the batch's buffer.
func take(t *testing.T, target transfer.Target, b *frame.Builder) weak.Pointer[byte] {
	t.Helper()
	var batch frame.Batch
	typ, content, err := frame.NewReader(bytes.NewReader(b.AppendFrames(nil, false)), 4<<20).Next(nil)
	if err != nil || typ != frame.TypeBatch || (&frame.Decoder{}).Batch(content, &batch) != nil {
		t.Fatal(typ, err)
	}
	done := make(chan error, 1)
	if err := target.Ingest(t.Context(), &batch, func(_ frame.Position, err error) { done <- err }); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	return weak.Make(&content[0])
}

// An idle export must not keep its last batch in memory. With thousands of exports and large
// messages, that would exhaust the hub's memory.
func TestIdleExportKeepsNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		h := startHub(t, t.TempDir(), "127.0.0.1:0", nil)
		targets := ingest.New(ingest.Options{Engine: h.engine})
		uid := exportdata.UID{9}
		target, err := targets.Open(t.Context(), &auth.Identity{EdgeID: "E", Streams: []string{"*"}}, &frame.Offer{ID: 1, Stream: "S", To: "PLANT", UID: uid})
		if err != nil {
			t.Fatal(err)
		}
		var b frame.Builder
		b.Reset(1, 1, 1, 1, exportdata.Seed(uid, 1, 1))
		b.Msg(1, "s", nil, make([]byte, 1<<20))
		kept := take(t, target, &b)
		runtime.GC()
		if kept.Value() != nil {
			t.Error("the buffer of a batch that has been stored is still referenced")
		}
		runtime.KeepAlive(target)
	})
}

// An edge whose clock is ahead does not advance the timestamps of other edges' messages.
func TestClockAhead(t *testing.T) {
	simulate(t, func(t *testing.T) {
		h := startHub(t, t.TempDir(), "127.0.0.1:0", nil)
		targets := ingest.New(ingest.Options{Engine: h.engine})
		id := &auth.Identity{EdgeID: "E", Streams: []string{"*"}}
		uid := exportdata.UID{9}
		target, err := targets.Open(t.Context(), id, &frame.Offer{ID: 1, Stream: "S", To: "PLANT", UID: uid})
		if err != nil {
			t.Fatal(err)
		}
		now := time.Now()
		old, near, far := now.Add(-time.Hour).UnixNano(), now.Add(2*time.Second).UnixNano(), now.AddDate(70, 0, 0).UnixNano()
		var b frame.Builder
		b.Reset(1, 1, 1, 1, exportdata.Seed(uid, 1, 1))
		for _, at := range []int64{old, near, far} {
			b.Msg(at, "s", nil, nil)
		}
		take(t, target, &b)
		testwait.Until(t, "what is acknowledged to be read", func() bool { return last(h, "PLANT") == 3 })
		st, _ := h.engine.Stream("PLANT")
		var got []int64
		if err := st.Range(1, func(m storage.Message) bool { got = append(got, m.Time); return true }); err != nil {
			t.Fatal(err)
		}
		if len(got) != 3 || got[0] != old || got[1] != near || got[2] < near || got[2] > time.Now().Add(time.Minute).UnixNano() {
			t.Errorf("times %v, sent %v", got, []int64{old, near, far})
		}
	})
}

// An export's position is reported only once it is durable, even if the log is synced at intervals.
func TestPositionIsDurable(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, e := enginetest.Start(t, engine.Options{Dir: t.TempDir(), SyncInterval: time.Hour})
		targets := ingest.New(ingest.Options{Engine: e})
		id := &auth.Identity{EdgeID: "E", Streams: []string{"*"}}
		uid := exportdata.UID{9}
		offer := &frame.Offer{ID: 1, Stream: "S", To: "PLANT", UID: uid}
		target, err := targets.Open(t.Context(), id, offer)
		if err != nil {
			t.Fatal(err)
		}
		if _, known := target.Position(); known {
			t.Fatal("known before it began")
		}
		seed := exportdata.Seed(uid, 1, 1)
		done := make(chan uint64, 1) // the stream's durable sequence when the position was reported
		err = target.Ingest(t.Context(), &frame.Batch{
			Incarnation: 1, Base: 1, First: 1, Through: 1, Prev: seed, Chain: exportdata.Chain{1},
			Msgs: []exportdata.Msg{{Seq: 1, Time: 1, Subject: "s"}},
		}, func(frame.Position, error) {
			st, _ := e.Stream("PLANT")
			done <- st.DurableState().Last
		})
		if err != nil {
			t.Fatal(err)
		}
		st, _ := e.Stream("PLANT")
		// Saving the list of streams may sync the log at any moment. So compare the reported
		// position with what is durable when it is reported.
		testwait.Until(t, "applied", func() bool { return st.State().Last == 1 })
		if target, err = targets.Open(t.Context(), id, offer); err != nil {
			t.Fatal(err)
		}
		if p, known := target.Position(); !known || p.Through != 1 {
			t.Fatalf("position %+v", p)
		}
		if last := st.DurableState().Last; last != 1 {
			t.Fatalf("position 1 was told, durable is %d", last)
		}
		select {
		case last := <-done:
			if last != 1 {
				t.Errorf("acknowledged when the stream was durable up to %d", last)
			}
		case <-time.After(testwait.Patience):
			t.Error("durable, and not acknowledged")
		}
	})
}
