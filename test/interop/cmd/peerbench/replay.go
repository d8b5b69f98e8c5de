package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// The cases here replay a backlog that an edge stored while its hub was down. Petiole's edge
// exports the stream. nats-server's hub sources it from a leaf node. They need root.

const (
	prefixReplay = "replay-"
	replaySize   = 128 // bytes of a random message
)

// replay is the set-up of one such case.
type replay struct {
	carrier string // Petiole's carrier; a leaf node always uses TCP
	cluster bool   // the hub has three nodes, and its stream three replicas
	rows    bool   // the messages are the lines of -csv
	origin  bool   // Petiole's hub adds a prefix too, as in the guide
	sales   bool   // as in README: sales with IDs, and an export of subjects
	packed  bool   // Petiole's stream is like those that exports make, and so is compressed
	line    rig.Shape
}

var longLine = rig.Shape{Rate: 10_000_000, RTT: 600 * time.Millisecond, Queue: 600 * time.Millisecond}

func replayBenches() (all []benchCase) {
	for _, carrier := range []string{"quic", "tcp"} {
		add := func(suffix string, r replay) {
			r.carrier = carrier
			all = append(all, benchCase{name: prefixReplay + carrier + suffix, replay: &r})
		}
		add("", replay{})
		add("-r3", replay{cluster: true})
		add("-rows", replay{rows: true})
		add("-origin", replay{rows: true, origin: true})
		add("-sales", replay{sales: true, packed: true, origin: true})
		add("-sales-r3", replay{sales: true, packed: true, origin: true, cluster: true})
		add("-long", replay{line: longLine})
		add("-long-rows", replay{line: longLine, rows: true})
	}
	return append(all, benchCase{name: caseDrain, most: 1, replay: &replay{carrier: "quic", cluster: true, rows: true, packed: true}})
}

// backlog returns a function that makes message i.
func (r *replay) backlog(o *options) (func(i int) []byte, error) {
	if r.sales {
		sales, err := readSales(o.csv)
		return func(i int) []byte { return sales[i%len(sales)] }, err
	}
	if !r.rows {
		random := rand.NewChaCha8([32]byte{}) // both servers compress, so zeros would measure nothing
		return func(int) []byte {
			data := make([]byte, replaySize)
			_, _ = random.Read(data) // never fails
			return data
		}, nil
	}
	rows, err := rig.RowsOrSamples(o.csv)
	return func(i int) []byte { return rows[i%len(rows)].Data }, err
}

// replayHub is a hub of one or three nodes.
type replayHub struct {
	*rig.Cluster
	links         []linkEnd // of each node
	sales, packed bool      // see replay
}

// newReplayHub starts nothing. address returns where a node listens for edges.
func newReplayHub(r *replay, peer, binary, dir string, o *options, address func(node int) (string, error)) (*replayHub, error) {
	if peer == peerPetiole {
		binary = o.hub
	}
	c, err := rig.NewCluster(dir, binary)
	if err != nil {
		return nil, err
	}
	if !r.cluster {
		c.Nodes = c.Nodes[:1]
	}
	h := &replayHub{Cluster: c, sales: r.sales, packed: r.packed}
	l, err := newLinkEnd(peer, dir)
	if err != nil {
		return nil, err
	}
	l.streams = "COPY"
	for i, n := range c.Nodes {
		l.addr, err = address(i)
		if err != nil {
			return nil, err
		}
		n.JetStream, n.More = "domain: hub", l.hubConf(peer, "")
		h.links = append(h.links, l)
	}
	return h, nil
}

func (h *replayHub) cpu() (sum time.Duration, _ error) {
	for _, n := range h.Nodes {
		u, err := n.Usage()
		if err != nil {
			return 0, err
		}
		sum += u.CPU
	}
	return sum, nil
}

// await polls the hub's stream until it has at least want messages. It returns how many it has.
func (h *replayHub) await(ctx context.Context, want uint64) (uint64, error) {
	nc, err := nats.Connect(h.Nodes[0].URL(), nats.Timeout(rig.Patience), nats.NoReconnect())
	if err != nil {
		return 0, err
	}
	defer nc.Close()
	for have := uint64(0); ; time.Sleep(10 * time.Millisecond) {
		try, cancel := context.WithTimeout(ctx, time.Second) // a cluster without a leader does not answer
		n, _, err := rig.StreamLast(try, nc, "COPY")
		cancel()
		if have = max(have, n); have >= want {
			return have, nil
		}
		if ctx.Err() != nil {
			return have, fmt.Errorf("the hub has %d of %d messages: %w", have, want, errors.Join(ctx.Err(), err))
		}
	}
}

func (r *replay) edgeConf(peer, dir, name string, l linkEnd) string {
	if peer == peerNATS {
		// The certificate names 127.0.0.1, not the line's address.
		return fmt.Sprintf("jetstream { store_dir: %q, domain: %s }\nleafnodes { remotes: [{ url: \"nats-leaf://%s:%s@%s\", tls { insecure: true } }] }\n",
			filepath.Join(dir, name, "js"), name, linkUser, linkPassword, l.addr)
	}
	annotation, from := "", "stream: BENCH"
	if r.sales {
		from = "subjects: [bench.js]"
	}
	if r.origin {
		annotation = ", prefix: " + name
	}
	return l.uplink() + fmt.Sprintf("link { carrier: %s }\nexports: [{ %s, to: COPY%s }]\n", r.carrier, from, annotation)
}

// runReplay is like runOnce, but runs a replay case.
func runReplay(ctx context.Context, r *replay, peer, binary, dir string, o *options) (ms []metric, err error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute)
	defer cancel()
	line, err := rig.NewLine(r.line)
	if err != nil {
		return nil, err
	}
	defer line.Close()
	hub, err := newReplayHub(r, peer, binary, dir, o, func(node int) (string, error) {
		return fmt.Sprintf("%s:%d", rig.LineHub, 7422+node), nil
	})
	if err != nil {
		return nil, err
	}
	defer hub.Close()
	edge, err := newLinked(peer, binary, dir, "edge", r.edgeConf(peer, dir, "edge", hub.links[0]), o)
	if err != nil {
		return nil, err
	}
	defer edge.kill()
	err = line.Hub.Do(func() error {
		if err := r.prepare(ctx, line, hub, edge, o); err != nil {
			return err
		}
		ms, err = r.measure(ctx, line, hub, edge, uint64(o.backlog))
		return err
	})
	if err != nil {
		log, _ := os.ReadFile(filepath.Join(edge.dir, "log"))
		return nil, fmt.Errorf("%w\nthe edge's log ends with:\n%s", err, log[max(0, len(log)-1000):])
	}
	return ms, line.Edge.Do(edge.stop)
}

// startExporting starts an edge, and stores one message in its stream. captures says that the export makes that stream.
func (e *env) startExporting(ctx context.Context, captures bool) (js jetstream.JetStream, err error) {
	if err := e.start(); err != nil {
		return nil, err
	}
	window := jetstream.WithPublishAsyncMaxPending(asyncWindow)
	if !captures {
		js, err = e.stream(ctx, window)
	} else if nc, dialErr := e.connect(); dialErr != nil {
		return nil, dialErr
	} else {
		js, err = jetstream.New(nc, window)
	}
	if err == nil {
		_, err = js.Publish(ctx, "bench.js", nil)
	}
	return js, err
}

// meet runs the hub until it has that message of each edge.
func (h *replayHub) meet(ctx context.Context, peer string, edges ...string) error {
	if err := h.Start(h.Nodes...); err != nil {
		return err
	}
	config := jetstream.StreamConfig{Name: "COPY", Replicas: len(h.Nodes)}
	if peer == peerNATS {
		for _, name := range edges {
			source := &jetstream.StreamSource{Name: "BENCH", External: &jetstream.ExternalStream{APIPrefix: "$JS." + name + ".API"}}
			if h.sales {
				source.SubjectTransforms = []jetstream.SubjectTransformConfig{{Source: ">", Destination: name + ".>"}}
			}
			config.Sources = append(config.Sources, source)
		}
	} else if h.packed {
		config.Metadata = map[string]string{"petiole.ingest": "true"}
	}
	err := h.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateOrUpdateStream(ctx, config)
		return err
	})
	if err != nil {
		return err
	}
	if _, err := h.await(ctx, uint64(len(edges))); err != nil {
		return err
	}
	for _, n := range h.Nodes {
		if err := n.Stop(rig.StopTimeout); err != nil {
			return err
		}
	}
	return nil
}

// prepare links the edge until one message has reached the hub, stops the hub, and fills the
// edge's stream. It runs in the hub's namespace.
func (r *replay) prepare(ctx context.Context, line *rig.Line, hub *replayHub, edge *env, o *options) error {
	message, err := r.backlog(o)
	if err != nil {
		return err
	}
	var js jetstream.JetStream
	err = line.Edge.Do(func() error {
		js, err = edge.startExporting(ctx, r.sales && edge.peer == peerPetiole)
		return err
	})
	if err != nil {
		return err
	}
	if err := hub.meet(ctx, edge.peer, "edge"); err != nil {
		return err
	}
	for i := range o.backlog {
		id := when(r.sales, fmt.Sprintf("till1-20270301-%07d", i))
		if _, err := js.PublishAsync("bench.js", message(i), jetstream.WithStallWait(rig.Patience), jetstream.WithMsgID(id)); err != nil {
			return fmt.Errorf("fill the edge's stream: %w", err)
		}
	}
	select { // a refused publish shows later, as a message that never reaches the hub
	case <-js.PublishAsyncComplete():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// measure starts the hub, and follows its stream until the backlog has arrived. The rate and the
// line's use count from the first message on. It runs in the hub's namespace.
func (r *replay) measure(ctx context.Context, line *rig.Line, hub *replayHub, edge *env, backlog uint64) ([]metric, error) {
	edgeCPU, err := edge.cpu()
	if err != nil {
		return nil, err
	}
	up0, down0, err := line.Bytes()
	if err != nil {
		return nil, err
	}
	started := time.Now()
	if err := hub.Start(hub.Nodes...); err != nil {
		return nil, err
	}
	early, err := hub.await(ctx, 2)
	if err != nil {
		return nil, err
	}
	first := time.Now()
	have, err := hub.await(ctx, 1+backlog)
	wall := time.Since(first)
	if err != nil {
		return nil, err
	}
	if have != 1+backlog || early == have {
		return nil, fmt.Errorf("the hub has %d of %d messages, and had %d when first asked; a larger -backlog helps if those are equal", have, 1+backlog, early)
	}
	up, down, err1 := line.Bytes()
	hubCPU, err2 := hub.cpu()
	edgeAfter, err3 := edge.cpu()
	ms := []metric{
		millis("first message", first.Sub(started)),
		rate("rate", int(have-early), wall),
		{metricCPU, "us/msg", "less", (hubCPU + edgeAfter - edgeCPU).Seconds() * 1e6 / float64(backlog)},
		{metricHubCPU, "us/msg", "less", hubCPU.Seconds() * 1e6 / float64(backlog)},
		{"wire", "B/msg", "less", float64(up-up0+down-down0) / float64(backlog)},
	}
	if r.line.Rate > 0 && !r.rows { // bytes on the wire would include those that the line has dropped
		bits := float64(have-early) * replaySize * 8
		ms = append(ms, metric{"payload of the line", "%", "more", 100 * bits / wall.Seconds() / float64(r.line.Rate)})
	}
	disk, err4 := hub.diskUse()
	return append(ms, metric{"hub's disk", "B/msg", "less", float64(disk) / float64(backlog)}), errors.Join(err1, err2, err3, err4)
}

// diskUse stops the first node, which completes its files, and returns the disk that those with messages take.
func (h *replayHub) diskUse() (total int64, _ error) {
	n := h.Nodes[0]
	if err := n.Stop(rig.StopTimeout); err != nil {
		return 0, err
	}
	err := filepath.WalkDir(n.Store, func(path string, d fs.DirEntry, err error) error {
		var st syscall.Stat_t
		if err == nil && (d.Name() == "msgs.db" || filepath.Ext(path) == ".blk" && strings.Contains(path, "/streams/")) {
			err = syscall.Stat(path, &st)
		}
		total += st.Blocks * 512
		return err
	})
	return total, err
}
