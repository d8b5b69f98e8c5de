//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet"
	"petiole/internal/testkit/pgtest"
	"petiole/test/faults/rig"
)

const (
	stream = "SALES"
	shops  = 5
)

// The names of the two sinks.
const (
	table = "table"
	files = "files"
)

// world is one case's company. As in a test, a method that fails ends the case.
type world struct {
	settings
	ctx      context.Context
	err      error
	cleanups []func()

	dir, out, database string
	hub                *rig.Cluster
	edgesBlocks        []string // for each node
	tableOptions       string   // further keys of the sink
	shops              []*shop

	began  time.Time
	sold   int         // how many of the sales
	want   map[row]int // what both destinations must hold
	missed int         // what their gaps must add up to
}

func play(ctx context.Context, dir string, set settings, s scenario) error {
	w := &world{settings: set, ctx: ctx, began: time.Now(), dir: dir, out: filepath.Join(dir, "out"), database: "case_" + strings.ReplaceAll(s.name, "-", "_"), want: map[row]int{}}
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.start(s)
		s.run(w)
	}()
	<-done
	for _, cleanup := range slices.Backward(w.cleanups) {
		cleanup()
	}
	return w.err
}

// must ends the case at an error, and names the line of the case.
func (w *world) must(err error) {
	if err == nil {
		return
	}
	w.err = err
	for depth := range 10 {
		if _, file, line, _ := runtime.Caller(depth); filepath.Base(file) == "cases.go" {
			w.err = fmt.Errorf("cases.go:%d: %w", line, w.err)
		}
	}
	runtime.Goexit()
}

func (w *world) await(condition func() error) {
	w.must(rig.Retry(w.ctx, func(context.Context) error { return condition() }))
}

func (w *world) start(s scenario) {
	w.must(os.MkdirAll(w.out, 0o755))
	if s.ownServer {
		server, err := w.newServer()
		w.must(err)
		w.server, w.cleanups = server, append(w.cleanups, server.Close)
	}
	w.must(w.server.CreateDatabase(w.database))
	cert, key, pin, err := rig.Certificate(w.dir, "hub")
	w.must(err)
	w.hub = w.newHub("hub", s.nodes)
	var urls []string
	for _, n := range w.hub.Nodes {
		port, err := rig.FreeUDPPort()
		w.must(err)
		urls = append(urls, fmt.Sprintf("%q", "quic://"+rig.Addr(port)))
		block := fmt.Sprintf("edges { listen: %q, tls { cert_file: %q, key_file: %q }, users: [{ user: %s, password: %q, streams: %s }] }\n",
			rig.Addr(port), cert, key, rig.EdgeUser, rig.EdgePassword, stream)
		w.edgesBlocks, n.More = append(w.edgesBlocks, block), block+w.sinksBlock(stream)
	}
	w.must(w.hub.Start(w.hub.Nodes...))
	w.configure(w.hub, jetstream.StreamConfig{Name: stream, Replicas: s.nodes})
	for i := range shops {
		w.openShop(fmt.Sprint("shop-", i), fmt.Sprintf("hub { urls: [%s], user: %s, password: %q, tls { pinned: %q } }",
			strings.Join(urls, ", "), rig.EdgeUser, rig.EdgePassword, pin))
	}
}

func (w *world) newHub(name string, nodes int) *rig.Cluster {
	hub, err := rig.NewCluster(filepath.Join(w.dir, name), w.programs.Hub)
	w.must(err)
	w.must(os.Mkdir(hub.Dir, 0o755))
	hub.Nodes, w.cleanups = hub.Nodes[:nodes], append(w.cleanups, hub.Close)
	return hub
}

func (w *world) sinksBlock(stream string) string {
	return fmt.Sprintf(`sinks: [{ stream: %s, name: %s, postgres: %q, table: sales%s }, { stream: %[1]s, name: %[5]s, directory: %q, every: "1s" }]`,
		stream, table, w.server.URL(w.database), w.tableOptions, files, w.out)
}

// node returns the only node of the hub.
func (w *world) node() *rig.Node { return w.hub.Nodes[0] }

// restart stops the hub cleanly, and starts it with another configuration.
func (w *world) restart(configuration string) {
	w.restartNode(w.node(), configuration)
}

func (w *world) restartNode(n *rig.Node, configuration string) {
	w.must(n.Stop(rig.StopTimeout))
	n.More = configuration
	w.must(w.hub.Start(n))
}

func (w *world) command(args ...string) (string, error) {
	return rig.Output(w.ctx, w.programs.Hub, append(args, "-c", w.hub.Config(w.node()))...)
}

// succeed repeats a command of the hub until it succeeds.
func (w *world) succeed(args ...string) {
	w.await(func() error {
		out, err := w.command(args...)
		if err != nil {
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	})
}

// status returns what a node says about a sink.
func (w *world) status(n *rig.Node, name string) (fleet.Sink, error) {
	out, err := rig.Output(w.ctx, w.programs.Hub, "status", "--json", "-sd", n.Store)
	if err != nil {
		return fleet.Sink{}, err
	}
	if strings.Contains(out+n.Log(1<<20), pgtest.Password) {
		w.must(fmt.Errorf("the status or the log of node %s has the database's password", n.Name))
	}
	var status struct{ Sinks []fleet.Sink }
	err = json.Unmarshal([]byte(out), &status)
	for _, s := range status.Sinks {
		if s.Name == name {
			return s, err
		}
	}
	return fleet.Sink{}, fmt.Errorf("the status has no sink %s (%v)", name, err)
}

// says waits until the status of each of these sinks has a text.
func (w *world) says(n *rig.Node, text string, sinks ...string) {
	for _, name := range sinks {
		w.await(func() error {
			s, err := w.status(n, name)
			if said := fmt.Sprint(s.Summary, " ", s.Problems); err == nil && !strings.Contains(said, text) {
				return fmt.Errorf("sink %s says %q, not %q", name, said, text)
			}
			return err
		})
	}
}

// reports is like says, and also demands that the hub's check fails.
func (w *world) reports(text string, sinks ...string) {
	w.says(w.node(), text, sinks...)
	if _, err := w.command("status", "--check"); err == nil {
		w.must(fmt.Errorf("status --check passes despite %q", text))
	}
}

func (w *world) connect(url string) *nats.Conn {
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout), nats.NoReconnect())
	w.must(err)
	w.cleanups = append(w.cleanups, nc.Close)
	return nc
}

func (w *world) configure(hub *rig.Cluster, c jetstream.StreamConfig) {
	w.must(hub.Ask(w.ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateOrUpdateStream(ctx, c)
		return err
	}))
}

func (w *world) onStream(fn func(context.Context, jetstream.Stream) error) {
	w.must(w.hub.Ask(w.ctx, func(ctx context.Context, js jetstream.JetStream) error {
		s, err := js.Stream(ctx, stream)
		if err != nil {
			return err
		}
		return fn(ctx, s)
	}))
}

// arrive waits until the hub has had all that was sold.
func (w *world) arrive() {
	w.onStream(func(_ context.Context, s jetstream.Stream) error {
		if last := s.CachedInfo().State.LastSeq; last != uint64(w.sold) {
			return fmt.Errorf("the hub has had %d of %d sales", last, w.sold)
		}
		return nil
	})
}

func (w *world) purge() {
	w.onStream(func(ctx context.Context, s jetstream.Stream) error { return s.Purge(ctx) })
}

func (w *world) deleteStream() {
	w.must(w.hub.Ask(w.ctx, func(ctx context.Context, js jetstream.JetStream) error { return js.DeleteStream(ctx, stream) }))
}

func (w *world) leader() *rig.Node {
	if len(w.hub.Nodes) == 1 {
		return w.node()
	}
	n, err := w.hub.Leader(w.ctx, stream, len(w.hub.Nodes)-1)
	w.must(err)
	return n
}

func (w *world) sql(script string) string {
	out, err := w.server.SQL(w.database, script)
	w.must(err)
	return out
}

// cutOff makes both destinations fail, until admit is called.
func (w *world) cutOff() {
	w.sql("ALTER DATABASE " + w.database + " CONNECTION LIMIT 0;" +
		"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'petiole'")
	w.must(os.Rename(w.out, w.out+".away"))
}

func (w *world) admit(sinks ...string) {
	if slices.Contains(sinks, table) {
		w.sql("ALTER DATABASE " + w.database + " CONNECTION LIMIT -1")
	}
	if slices.Contains(sinks, files) {
		w.must(os.Rename(w.out+".away", w.out))
	}
}
