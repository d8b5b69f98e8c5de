package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/config"
	"petiole/node/ops/admin"
)

// failoverPasses is how many times Failover publishes the sample messages. The resulting backlog
// must be so large that the edges are still sending it when the leader is killed.
const failoverPasses = 10

var (
	nodeNames = []string{"a", "b", "c"}
	edgeNames = []string{"plant", "shop"} // the edge named edgeNames[i] exports the stream exports[i]
)

// failover is the state of [Failover].
type failover struct {
	*demo
	pub     *publisher
	running map[string]*process // nodes and edges, by name
}

// Failover runs a cluster of three nodes and two edges, and kills a stream's leader while the
// edges drain a backlog. It returns nil only if the edges and all replicas hold exactly what was
// published, in order.
func Failover(ctx context.Context, o Options) error {
	return run(ctx, o, 5*time.Minute, func(d *demo) scenario { return &failover{demo: d, running: map[string]*process{}} })
}

func (d *failover) show(ctx context.Context) error {
	began := time.Now()
	d.pub = newPublisher(failoverPasses)
	for _, step := range []func(context.Context) error{d.found, d.link, d.buildBacklog, d.killLeader, d.compare} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	d.say("took %s in all", time.Since(began).Round(100*time.Millisecond))
	return nil
}

// found starts the nodes and waits until they have formed a cluster.
func (d *failover) found(ctx context.Context) error {
	for _, name := range nodeNames {
		if err := d.startNode(ctx, name); err != nil {
			return err
		}
	}
	_, err := d.waitGroup(ctx, "", complete)
	return err
}

// link starts the edges with a connection to the cluster. Their first exported messages create the
// hub's streams.
func (d *failover) link(ctx context.Context) error {
	if err := d.connectEdges(ctx); err != nil {
		return err
	}
	if err := d.pub.until(ctx, d.pub.total()/100); err != nil {
		return err
	}
	if _, err := d.waitThrough(ctx, uint64(d.pub.acked()), edgeNames...); err != nil {
		return err
	}
	for i, e := range exports {
		g, err := d.waitGroup(ctx, e.to, complete)
		if err != nil {
			return err
		}
		d.say("edge %s fills stream %s: %d replicas, led by node %s", edgeNames[i], e.to, len(g.Replicas), g.Leader)
	}
	return nil
}

// buildBacklog publishes most of the messages while the edges are not connected to the cluster, so
// that the messages pile up at the edges.
func (d *failover) buildBacklog(ctx context.Context) error {
	if err := d.restartEdges(ctx, ""); err != nil {
		return err
	}
	before := d.pub.acked()
	if err := d.pub.until(ctx, d.pub.total()*9/10); err != nil {
		return err
	}
	d.say("the edges went offline and acknowledged %d readings and receipts, each after fsync", d.pub.acked()-before)
	return nil
}

// killLeader reconnects the edges, and kills the leader of the first stream as soon as that node
// has acknowledged part of the backlog. It restarts the node when the edges have sent the whole
// backlog.
func (d *failover) killLeader(ctx context.Context) error {
	edge, stream := edgeNames[0], exports[0].to
	old, err := d.waitGroup(ctx, stream, complete)
	if err != nil {
		return err
	}
	if err := d.connectEdges(ctx); err != nil {
		return err
	}
	before, err := d.waitThrough(ctx, uint64(d.pub.total()/100), edge) // wait for 1% of the messages, which is more than the edges sent before the backlog was built
	if err != nil {
		return err
	}
	killed := time.Now()
	d.running[old.Leader].kill()
	delete(d.running, old.Leader)
	d.say("the edges are back; node %s, the leader of %s, is killed (SIGKILL) with %d messages acknowledged and %d to go",
		old.Leader, stream, before.through, before.behind)

	published := make(chan error, 1)
	go func() { published <- d.pub.until(ctx, d.pub.total()) }()
	next, err := d.waitGroup(ctx, stream, func(g *admin.Group) bool { return g.Leader != "" && g.Leader != old.Leader })
	if err != nil {
		return err
	}
	d.say("node %s took over after %s; publishing goes on meanwhile", next.Leader, time.Since(killed).Round(time.Millisecond))
	if _, err := d.drain(ctx, killed, before.through, published, edgeNames...); err != nil {
		return err
	}
	d.say("two nodes have all messages %s after the kill", time.Since(killed).Round(time.Millisecond))
	return d.revive(ctx, old.Leader)
}

// revive starts a dead node and waits until its replicas are current.
func (d *failover) revive(ctx context.Context, name string) error {
	began := time.Now()
	if err := d.startNode(ctx, name); err != nil {
		return err
	}
	for _, e := range exports {
		if _, err := d.waitGroup(ctx, e.to, complete); err != nil {
			return err
		}
	}
	d.say("node %s caught up in %s", name, time.Since(began).Round(time.Millisecond))
	return nil
}

// compare checks the streams of each edge and each replica against the published messages. Then it
// compares the replicas' digests with each other.
func (d *failover) compare(ctx context.Context) error {
	d.say("reading every copy through NATS clients; each node leads in turn, because leaders serve reads")
	t := newTable(d.Out)
	for i, e := range exports {
		nc, err := d.connect(ctx, edgeNames[i])
		if err != nil {
			return err
		}
		if err := t.check(ctx, "edge "+edgeNames[i], nc, e.stream, d.pub.sent[i]); err != nil {
			return err
		}
		for _, node := range nodeNames {
			got, err := d.readReplica(ctx, node, e.to)
			if err != nil {
				return fmt.Errorf("read %s at node %s: %w", e.to, node, err)
			}
			t.add("node "+node, e.to, d.pub.sent[i], got)
		}
	}
	if err := t.end(); err != nil {
		return err
	}
	verify := exec.CommandContext(ctx, d.Hub, "verify", "--wait", patience.String(), "-sd", d.store(nodeNames[0]))
	verify.Args[0] = config.Hub.String()
	if out, err := verify.CombinedOutput(); err != nil {
		return fmt.Errorf("hub verify: %w: %s", err, bytes.TrimSpace(out))
	}
	d.say("`hub verify` finds the digests of all replicas equal")
	d.say("the edges and all three replicas hold exactly what was published: %d messages, once, in order, byte for byte", d.pub.total())
	return nil
}

// readReplica reads one node's replica of a stream. The leader serves reads, so it first makes that
// node the leader.
func (d *failover) readReplica(ctx context.Context, node, stream string) (got []*nats.Msg, _ error) {
	nc, err := d.connect(ctx, node)
	if err != nil {
		return nil, err
	}
	err = retry(ctx, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, patience/2)
		defer cancel()
		if err := makeLeader(ctx, nc, stream); err != nil {
			return err
		}
		if got, err = read(ctx, nc, stream); err != nil {
			return err
		}
		return makeLeader(ctx, nc, stream) // check that the node still leads: after an election, another replica may have served the read
	})
	return got, err
}

// makeLeader returns nil if the client's node leads the stream. Otherwise it asks the leader to
// hand over to that node and returns an error, so that the caller retries.
func makeLeader(ctx context.Context, nc *nats.Conn, stream string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	node := nc.ConnectedServerName()
	m, err := nc.RequestWithContext(ctx, "$JS.API.STREAM.INFO."+stream, nil)
	if err != nil {
		return err
	}
	var info struct{ Cluster struct{ Leader string } }
	if err := json.Unmarshal(m.Data, &info); err != nil || info.Cluster.Leader == node {
		return err
	}
	m, err = nc.RequestWithContext(ctx, "$JS.API.STREAM.LEADER.STEPDOWN."+stream, fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, node))
	if err != nil {
		return err
	}
	return fmt.Errorf("node %s does not lead %s: %s", node, stream, m.Data)
}

// liveNodes names the running nodes.
func (d *failover) liveNodes() []string {
	return slices.DeleteFunc(slices.Clone(nodeNames), func(name string) bool { return d.running[name] == nil })
}

// startNode starts a node on free ports, with routes to the running ones.
func (d *failover) startNode(ctx context.Context, name string) error {
	var routes []string
	for _, other := range d.liveNodes() {
		st, err := d.status(ctx, other)
		if err != nil {
			return err
		}
		routes = append(routes, fmt.Sprintf("%q", st.Cluster.Addr))
	}
	p, took, err := d.start(ctx, config.Hub, name, fmt.Sprintf(`server_name: %q
listen: "127.0.0.1:-1"
jetstream { store_dir: %q }
edges { listen: "127.0.0.1:-1", users: [{ user: demo, password: %[3]q, streams: "PLANT_*" }] }
cluster {
  name: demo, listen: "127.0.0.1:-1", authorization { user: node, password: %[3]q }
  nodes: [%s]
  routes: [%s]
}
`, name, d.store(name), d.password, strings.Join(nodeNames, ", "), strings.Join(routes, ", ")))
	if err != nil {
		return err
	}
	d.running[name] = p
	d.say("node %s runs as process %d, ready %s after its start", name, p.pid(), took)
	return nil
}

// connectEdges restarts the edges with a link to the cluster.
func (d *failover) connectEdges(ctx context.Context) error {
	var urls, pins []string
	err := retry(ctx, func() error {
		urls, pins = nil, nil
		for _, name := range nodeNames {
			st, err := d.status(ctx, name)
			if err != nil {
				return err
			}
			if st.Edges == nil || st.Edges.Fingerprint == "" {
				return fmt.Errorf("node %s does not accept edges", name)
			}
			urls, pins = append(urls, fmt.Sprintf("%q", "quic://"+st.Edges.Addr)), append(pins, st.Edges.Fingerprint)
		}
		pins = slices.Compact(pins)
		if len(pins) > 1 {
			return fmt.Errorf("the nodes present different certificates: %s", pins)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return d.restartEdges(ctx, fmt.Sprintf("hub { urls: [%s], user: demo, password: %q, tls { pinned: %q } }\n", strings.Join(urls, ", "), d.password, pins[0]))
}

// restartEdges restarts the edges, with hub as the `hub` block of their configuration. The first
// edge starts last, so that it has not yet sent its backlog when this function returns.
func (d *failover) restartEdges(ctx context.Context, hub string) (err error) {
	for i, name := range slices.Backward(edgeNames) {
		if p := d.running[name]; p != nil {
			if err := p.stop(); err != nil {
				return err
			}
		}
		conf := fmt.Sprintf("server_name: %q\nlisten: \"127.0.0.1:-1\"\njetstream { store_dir: %q }\nexports: [{ stream: %s, to: %s }]\n%s",
			name, d.store(name), exports[i].stream, exports[i].to, hub)
		if d.running[name], _, err = d.start(ctx, config.Edge, name, conf); err != nil {
			return err
		}
		nc, err := d.connect(ctx, name)
		if err != nil {
			return err
		}
		if err := d.pub.attach(ctx, i, nc); err != nil {
			return err
		}
	}
	return nil
}

// waitGroup waits until wanted returns true for a stream's group. The empty name means the meta
// group.
func (d *failover) waitGroup(ctx context.Context, stream string, wanted func(*admin.Group) bool) (found admin.Group, err error) {
	err = retry(ctx, func() error {
		st, err := d.status(ctx, d.liveNodes()[0])
		if err != nil {
			return err
		}
		for _, g := range append(st.Replication.Streams, st.Replication.Meta) {
			if g.Name == stream && wanted(&g) {
				found = g
				return nil
			}
		}
		return fmt.Errorf("the cluster is not ready: %v", st.Replication.Troubles)
	})
	return found, err
}

// complete reports whether every node has a voting replica of the group that is up to date.
func complete(g *admin.Group) bool {
	return g.Leader != "" && len(g.Replicas) == len(nodeNames) &&
		!slices.ContainsFunc(g.Replicas, func(r admin.Replica) bool { return r.State != admin.ReplicaCurrent || r.Learner || r.Lag > 0 })
}

func (d *failover) lookAround() {
	fmt.Fprintln(d.Out)
	if !d.Keep {
		fmt.Fprintln(d.Out, "`hub demo --keep` leaves all five running, to look around with the nats CLI and `hub status`.")
		return
	}
	first, last := nodeNames[0], nodeNames[len(nodeNames)-1]
	st, err := d.status(context.Background(), first)
	if err != nil {
		fmt.Fprintln(d.Out, err)
		return
	}
	fmt.Fprintf(d.Out, `Look around:
  nats -s %s stream report
  %[2]s status -sd %[3]s
  %[2]s edges -sd %[3]s
  kill -9 %d    # node %s; then look again
`, st.ClientURL, d.Hub, d.store(first), d.running[last].pid(), last)
}
