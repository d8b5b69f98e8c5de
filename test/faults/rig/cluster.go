//go:build linux

package rig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Cluster is three nodes of hub or of nats-server, which take the same configuration.
type Cluster struct {
	Name         string
	Dir, Program string
	SyncAlways   bool   // makes the nodes sync before each acknowledgement, which nats-server does only if sync_interval says so
	More         string // further keys of the cluster block
	Nodes        []*Node
}

// Node is one node of a cluster. Its fields may change until [Cluster.Start].
type Node struct {
	Name, Store     string
	Addr, RouteAddr string
	JetStream       string   // further keys of the jetstream block
	More            string   // further configuration
	Program         string   // replaces the cluster's program, if set
	Wrapper         []string // a command prefix, such as nsenter, that execs the server program
	*Process                 // the running server; nil before the first start
}

// URL is where clients connect.
func (n *Node) URL() string { return "nats://" + n.Addr }

// LargestFile returns the path and the length of the largest stream's file.
func (n *Node) LargestFile() (path string, size int64) {
	paths, _ := filepath.Glob(filepath.Join(n.Store, "streams", "*", "msgs.db")) // the pattern is valid
	for _, p := range paths {
		if fi, err := os.Stat(p); err == nil && fi.Size() > size {
			path, size = p, fi.Size()
		}
	}
	return path, size
}

// NewCluster chooses names, ports and stores. It starts nothing.
func NewCluster(dir, program string) (*Cluster, error) {
	c := &Cluster{Name: "rig", Dir: dir, Program: program}
	for _, name := range []string{"a", "b", "c"} {
		clients, err1 := FreePort()
		routes, err2 := FreePort()
		if err := errors.Join(err1, err2); err != nil {
			return nil, err
		}
		c.Nodes = append(c.Nodes, &Node{Name: name, Store: filepath.Join(dir, name), Addr: Addr(clients), RouteAddr: Addr(routes)})
	}
	return c, nil
}

// Config returns the path of a node's configuration.
func (c *Cluster) Config(n *Node) string { return filepath.Join(c.Dir, n.Name+".conf") }

// Start starts nodes and waits until they serve clients.
func (c *Cluster) Start(nodes ...*Node) (err error) {
	for _, n := range nodes {
		if _, err := WriteFile(c.Dir, n.Name+".conf", c.configuration(n)); err != nil {
			return err
		}
		args := append(slices.Clone(n.Wrapper), cmp.Or(n.Program, c.Program), "-c", c.Config(n))
		if n.Process, err = Start("node "+n.Name, filepath.Join(c.Dir, n.Name+".log"), args[0], args[1:]...); err != nil {
			return err
		}
	}
	for _, n := range nodes {
		if err := WaitReady(n.Process, n.Addr, StartTimeout); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cluster) configuration(n *Node) string {
	var routes []string
	for _, other := range c.Others(n) {
		routes = append(routes, fmt.Sprintf("%q", "nats://node:rig@"+other.RouteAddr)) // nats-server takes the login only from here
	}
	sync := ""
	if c.SyncAlways {
		sync = ", sync_interval: always"
	}
	text := fmt.Sprintf("listen: %q\nserver_name: %q\njetstream { store_dir: %q%s\n%s }\n", n.Addr, n.Name, n.Store, sync, n.JetStream)
	if len(c.Nodes) > 1 {
		text += fmt.Sprintf("cluster { name: %s, listen: %q, authorization { user: node, password: rig }, routes: [%s]\n%s }\n", c.Name, n.RouteAddr, strings.Join(routes, ", "), c.More)
	}
	return text + n.More + "\n"
}

// Others returns all nodes but n.
func (c *Cluster) Others(n *Node) []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(o *Node) bool { return o == n })
}

// Close kills the nodes.
func (c *Cluster) Close() {
	for _, n := range c.Nodes {
		if n.Process != nil {
			n.Kill()
		}
	}
}

// Patience is how long a cluster may take to recover. It is long enough for a very busy machine.
const Patience = 90 * time.Second

// Pause waits for d, so that a fault or a measurement lasts that long. It fails if ctx ends.
func Pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}

// Retry calls fn until it succeeds, for no longer than [Patience].
func Retry(ctx context.Context, fn func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	for last := error(nil); ; {
		err := fn(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(cmp.Or(last, err), ctx.Err()) // report the previous error, because the timeout cut the final attempt short
		case <-time.After(50 * time.Millisecond):
			last = err
		}
	}
}

// Ask calls fn, which makes a short JetStream request, with a client of one node after another
// until a call succeeds.
func (c *Cluster) Ask(ctx context.Context, fn func(context.Context, jetstream.JetStream) error) error {
	turn := 0
	return Retry(ctx, func(ctx context.Context) error {
		turn++
		return on(c.Nodes[turn%len(c.Nodes)].URL(), func(nc *nats.Conn) error {
			js, err := jetstream.New(nc)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			return fn(ctx, js)
		})
	})
}

// CreateStream creates a stream of three replicas.
func (c *Cluster) CreateStream(ctx context.Context, name string, subjects ...string) error {
	return c.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: subjects, Replicas: 3}); err != nil {
			return fmt.Errorf("create stream %s: %w", name, err)
		}
		return nil
	})
}

// Leader waits until a stream has a leader and at least the given number of current followers.
func (c *Cluster) Leader(ctx context.Context, stream string, followers int) (leader *Node, err error) {
	err = c.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		s, err := js.Stream(ctx, stream)
		if err != nil {
			return fmt.Errorf("look at stream %s: %w", stream, err)
		}
		info := cmp.Or(s.CachedInfo().Cluster, &jetstream.ClusterInfo{})
		current := slices.DeleteFunc(info.Replicas, func(p *jetstream.PeerInfo) bool { return !p.Current })
		i := slices.IndexFunc(c.Nodes, func(n *Node) bool { return n.Name == info.Leader })
		if i < 0 || len(current) < followers {
			return fmt.Errorf("stream %s has leader %q and %d current followers", stream, info.Leader, len(current))
		}
		leader = c.Nodes[i]
		return nil
	})
	return leader, err
}

// Read returns all messages of a stream.
func (c *Cluster) Read(ctx context.Context, stream string) (held []Held, err error) {
	leader, err := c.Leader(ctx, stream, 0)
	if err != nil {
		return nil, err
	}
	err = Retry(ctx, func(context.Context) error { // ignore Retry's context, because reading a long stream takes longer than Patience
		return on(leader.URL(), func(nc *nats.Conn) error {
			held, err = ReadStream(ctx, nc, stream, 1)
			return err
		})
	})
	return held, err
}

// Verify waits until `hub verify` finds all replicas present and equal.
func (c *Cluster) Verify(ctx context.Context) error {
	return Retry(ctx, func(context.Context) error { return Tool(c.Program, "verify", "-c", c.Config(c.Nodes[0])) })
}

// Serve makes the cluster act as the hub of a prepared Site. The first node takes over the store of
// the Site's hub, and that hub's address for edges. The edge knows only that address.
func (c *Cluster) Serve(s *Site) error {
	for _, n := range c.Nodes[1:] {
		port, err := FreeUDPPort()
		if err != nil {
			return err
		}
		n.More = s.edgesBlock(Addr(port))
	}
	first := c.Nodes[0]
	first.Addr, first.Store, first.More = s.HubAddr, s.HubStore, s.edgesBlock(s.LinkAddr)
	return nil
}
