package ingest_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/ingest"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

// put publishes n messages. Every fourth goes to the same subject, so in a key-value bucket it
// replaces the previous message on that subject.
func put(t *testing.T, js jetstream.JetStream, who string, n int) {
	t.Helper()
	for i := range n {
		subject := fmt.Sprintf("kv.%s.%d", who, i)
		if i%4 == 0 {
			subject = "kv.hot"
		}
		if _, err := js.Publish(context.Background(), subject, fmt.Appendf(nil, "%s %d", who, i)); err != nil {
			t.Fatal(err)
		}
	}
}

// contents returns how often a node's stream holds each message.
func contents(t *testing.T, n *node, name string) map[string]int {
	t.Helper()
	s, ok := n.engine.Stream(name)
	if !ok {
		t.Fatalf("there is no stream %s", name)
	}
	held := map[string]int{}
	if err := readable(t, s).Range(1, func(m storage.Message) bool { held[string(m.Data)]++; return true }); err != nil {
		t.Fatal(err)
	}
	return held
}

// arrived checks that the hub has every message of an edge's stream exactly once.
func arrived(t *testing.T, h *hub, edge *node) {
	t.Helper()
	have := contents(t, h.node, "PLANT")
	for m := range contents(t, edge, "KV") {
		if have[m] == 0 {
			t.Errorf("%q is at the edge and never reaches the hub", m)
		}
	}
	for m, n := range have {
		if n > 1 {
			t.Errorf("%q is at the hub %d times", m, n)
		}
	}
}

func inStep(t *testing.T, l *link.Edge, n *node) {
	t.Helper()
	s, ok := n.engine.Stream("KV")
	if !ok {
		t.Fatal("there is no stream KV")
	}
	testwait.Until(t, "all to arrive", func() bool {
		x := l.Status().Exports[0]
		return x.Active && x.Through == s.State().Last
	})
}

var kvToPlant = transfer.Export{Stream: "KV", To: "PLANT"}

// An edge is restored from a backup. Before it reconnects, its stream's sequence grows past the
// position that the hub has stored. All messages that the edge still holds arrive exactly once,
// whichever limit removes messages meanwhile.
func TestRestoredAndGrownPast(t *testing.T) {
	for name, cfg := range map[string]jetstream.StreamConfig{
		"one of each subject": {MaxMsgsPerSubject: 1},
		"the newest":          {MaxMsgs: 50},
		"work queue":          {Retention: jetstream.WorkQueuePolicy},
	} {
		subtest(t, name, func(t *testing.T) {
			dir := t.TempDir()
			file := filepath.Join(dir, "backup.tar.zst")
			edge := startNode(t, filepath.Join(dir, "edge"))
			h := startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", nil)
			js := connect(t, edge)
			cfg.Name, cfg.Subjects = "KV", []string{"kv.>"}
			if _, err := js.CreateStream(context.Background(), cfg); err != nil {
				t.Fatal(err)
			}
			l := startEdge(t, edge, h, kvToPlant)
			put(t, js, "before", 60)
			inStep(t, l, edge)
			l.Close()
			edge.stop()
			backup(t, edge.dir, file)

			edge = startNode(t, edge.dir)
			l = startEdge(t, edge, h, kvToPlant)
			put(t, connect(t, edge), "lost", 20)
			inStep(t, l, edge)
			l.Close()
			edge.stop()

			again := filepath.Join(dir, "restored")
			restore(t, file, again)
			for i := range 2 { // publish while the edge is offline, before and after a restart
				edge = startNode(t, again)
				put(t, connect(t, edge), fmt.Sprint("restored", i), 30)
				if i == 0 {
					edge.stop()
				}
			}
			l = startEdge(t, edge, h, kvToPlant)
			inStep(t, l, edge)
			arrived(t, h, edge)
			if x := l.Status().Exports[0]; x.Incarnation != 2 || x.Base != 61 || x.Regressions != 1 {
				t.Errorf("after restoring: %+v", x)
			}
		})
	}
}

// An edge moves to another hub and comes back.
func TestAnotherHubAndBack(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		edge := startNode(t, filepath.Join(dir, "edge"))
		hubs := []*hub{
			startHub(t, filepath.Join(dir, "a"), "127.0.0.1:0", nil),
			startHub(t, filepath.Join(dir, "b"), "127.0.0.1:0", nil),
		}
		js := connect(t, edge)
		if _, err := js.CreateStream(context.Background(), jetstream.StreamConfig{Name: "KV", Subjects: []string{"kv.>"}, MaxMsgsPerSubject: 1}); err != nil {
			t.Fatal(err)
		}
		for i := range 6 {
			put(t, js, fmt.Sprint("round", i), 40)
			l := startEdge(t, edge, hubs[i%2], kvToPlant)
			inStep(t, l, edge)
			l.Close()
			arrived(t, hubs[i%2], edge)
			if x := l.Status().Exports[0]; x.Regressions != 0 {
				t.Errorf("round %d: %+v", i, x)
			}
			if i == 3 {
				edge.stop()
				edge = startNode(t, edge.dir)
				js = connect(t, edge)
			}
		}
	})
}

// warnings receives the hub's log lines about an edge that runs twice.
type warnings chan string

func (w warnings) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("an edge runs twice")) {
		select {
		case w <- string(p):
		default:
		}
	}
	return len(p), nil
}

// An edge's store is cloned, and both edges run with the same device key. The edge that the other
// one supersedes keeps its messages and stops exporting. The hub gets no duplicates.
func TestCopiesThatBothRun(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		file := filepath.Join(dir, "backup.tar.zst")
		nodes := []*node{startNode(t, filepath.Join(dir, "edge"))}
		warned := make(warnings, 100)
		h := startHub(t, filepath.Join(dir, "hub"), "127.0.0.1:0", func(o *ingest.Options) { o.Log = slog.New(slog.NewTextHandler(warned, nil)) })
		js := connect(t, nodes[0])
		if _, err := js.CreateStream(context.Background(), jetstream.StreamConfig{Name: "KV", Subjects: []string{"kv.>"}}); err != nil {
			t.Fatal(err)
		}
		l := startEdge(t, nodes[0], h, kvToPlant)
		put(t, js, "both", 50)
		inStep(t, l, nodes[0])
		l.Close()
		nodes[0].stop()
		backup(t, nodes[0].dir, file)
		restore(t, file, filepath.Join(dir, "copy"))

		nodes = []*node{startNode(t, nodes[0].dir), startNode(t, filepath.Join(dir, "copy"))}
		var links []*link.Edge
		for i, n := range nodes {
			put(t, connect(t, n), fmt.Sprint("edge", i), 30)
			links = append(links, startEdge(t, n, h, kvToPlant))
			if i == 0 {
				inStep(t, links[0], n)
			}
		}
		stopped := func(l *link.Edge) bool {
			const why = "a copy of this edge's store"
			st := l.Status() // the link's error is set last, after the connection has ended
			return st.Exports[0].Failing && strings.Contains(st.Exports[0].LastError, why) && strings.Contains(st.LastError, why)
		}
		testwait.Until(t, "one of them to stop", func() bool { return stopped(links[0]) || stopped(links[1]) })
		going := 0
		if stopped(links[0]) {
			going = 1
		}
		put(t, connect(t, nodes[going]), "afterwards", 30)
		inStep(t, links[going], nodes[going])
		arrived(t, h, nodes[going])
		if st := links[1-going].Status(); st.Connected || st.Attempts > 0 {
			t.Errorf("the edge that stopped comes back to throw the other out: %+v", st)
		}
		if n := len(contents(t, nodes[1-going], "KV")); n != 80 {
			t.Errorf("the edge that stopped holds %d messages, want 80", n)
		}
		select {
		case <-warned:
		case <-time.After(testwait.Patience):
			t.Error("the hub says nothing")
		}
	})
}
