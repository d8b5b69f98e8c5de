// Package nodetest runs the nodes of a cluster in one test process: on loopback, or on a simulated
// network inside a synctest bubble.
package nodetest

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/cluster"
	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/multiraft"
	"petiole/hub/cluster/routes"
	"petiole/hub/host/member"
	"petiole/internal/jetstream"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
)

const clientPort, meshPort, gatewayPort = ":4222", ":6222", ":7222"

// Options configure a cluster.
type Options struct {
	Name     string          // the cluster's name; the default is "n", and the nodes and their hosts are then named n0, n1, …
	Nodes    int             // the number of nodes that found the cluster; default 3
	Net      *simnet.Network // the simulated network; if nil, the nodes use real loopback sockets
	Gateways []string        // the names of other clusters on Net
	// Configure, if set, changes a node's configuration before each of its starts.
	Configure func(i int, c *Config)
}

// Config is the configuration of one node.
type Config struct {
	Broker broker.Options
	Engine *jetstream.Options // set it to nil for a node without JetStream; the cluster's own files use the same FS as the engine
	Node   member.Options
}

// Cluster is a running cluster. It stops when the test ends.
type Cluster struct {
	Nodes []*Member

	t       testing.TB
	o       Options
	ports   sync.Map
	clients host
}

// Member is one node. Broker, Engine and Node are nil while it is down.
type Member struct {
	Name, Dir string
	Broker    *broker.Server
	Engine    *jetstream.Engine
	Node      *member.Node

	host  host
	pipes sync.WaitGroup
}

// Start starts a cluster and waits until it is founded.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	o.Name, o.Nodes = cmp.Or(o.Name, "n"), cmp.Or(o.Nodes, 3)
	c := &Cluster{t: t, o: o}
	c.clients = c.boot(o.Name + "-clients")
	t.Cleanup(c.clients.Kill)
	for range o.Nodes {
		c.Add()
	}
	c.Ready()
	return c
}

// Add starts one more node and returns its index. It does not wait for the node to join.
func (c *Cluster) Add() int {
	c.t.Helper()
	i := len(c.Nodes)
	c.Nodes = append(c.Nodes, &Member{Name: c.name(i), Dir: c.t.TempDir()})
	c.t.Cleanup(func() { c.Kill(i) })
	c.Restart(i)
	return i
}

func (c *Cluster) name(i int) string { return c.o.Name + strconv.Itoa(i) }

func (c *Cluster) boot(name string) host {
	if c.o.Net != nil {
		return c.o.Net.Host(name)
	}
	h := &loopback{name: name, ports: &c.ports}
	h.alive, h.kill = context.WithCancel(context.Background())
	return h
}

func (c *Cluster) config(i int) *Config {
	m, interest := c.Nodes[i], routes.NewInterest()
	log := slog.New(slog.NewTextHandler(c.t.Output(), nil)).With("at", m.Name)
	failed := func(err error) { c.t.Errorf("%s has failed: %v", m.Name, err) }
	cfg := &Config{
		Broker: broker.Options{NoListen: true, ServerName: m.Name, Cluster: c.o.Name, Interest: interest.Change, JetStream: true, APILevel: jetstream.APILevel},
		Engine: &jetstream.Options{Dir: m.Dir, SegmentSize: 256 << 10, Log: log, OnFail: failed},
		Node: member.Options{
			Log:     log,
			Mesh:    routes.Options{Interest: interest, Cluster: c.o.Name, Network: m.host, Listen: meshPort, Advertise: m.Name + meshPort},
			Cluster: cluster.Options{OnFail: failed, Host: multiraft.Options{SegmentSize: 256 << 10}},
		},
	}
	for j := range c.o.Nodes {
		cfg.Node.Cluster.Nodes = append(cfg.Node.Cluster.Nodes, c.name(j))
		cfg.Node.Mesh.Routes = append(cfg.Node.Mesh.Routes, routes.Route{Addr: c.name(j) + meshPort})
	}
	if len(c.o.Gateways) > 0 {
		g := &gateway.Options{Listen: gatewayPort, Advertise: m.Name + gatewayPort}
		for _, name := range c.o.Gateways {
			g.Remotes = append(g.Remotes, gateway.Remote{Name: name, Routes: []routes.Route{{Addr: name + "0" + gatewayPort}}})
		}
		cfg.Node.Gateway = g
	}
	if c.o.Configure != nil {
		c.o.Configure(i, cfg)
	}
	return cfg
}

// Restart starts a node on its directory, after killing it if it runs. It does not wait for the
// node to catch up.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	c.Kill(i)
	m := c.Nodes[i]
	m.host = c.boot(m.Name)
	if err := m.start(c.config(i)); err != nil {
		c.t.Fatalf("starting %s: %v", m.Name, err)
	}
}

func (m *Member) start(cfg *Config) (err error) {
	if o := cfg.Engine; o != nil {
		cfg.Node.Cluster.FS, cfg.Node.Cluster.Dir = o.FS, filepath.Join(o.Dir, "cluster")
		m.Broker, m.Engine, err = enginetest.Open(cfg.Broker, *o)
	} else {
		m.Engine = nil
		m.Broker, err = broker.New(cfg.Broker)
	}
	if err != nil {
		return err
	}
	b := m.Broker
	cfg.Node.Broker, cfg.Node.Engine = b, m.Engine
	if m.Node, err = member.New(cfg.Node); err != nil {
		return err
	}
	if err := b.Start(); err != nil {
		return err
	}
	l, err := m.host.Listen(clientPort)
	if err != nil {
		return err
	}
	m.pipes.Go(func() { serveClients(l, b, &m.pipes) })
	return m.Node.Start()
}

// Kill takes a node off the network without handing over its leaderships, and then closes it. The
// node's files are closed cleanly, unless the test has simulated a power cut before.
func (c *Cluster) Kill(i int) {
	if m := c.Nodes[i]; m.Broker != nil {
		m.host.Kill()
		_ = m.close() // errors are expected, because the node's network is gone, and maybe its disk too
	}
}

// Stop stops a node as the hub program does: the node first hands its leaderships to other nodes.
func (c *Cluster) Stop(i int) {
	c.t.Helper()
	m := c.Nodes[i]
	ctx, cancel := context.WithTimeout(context.Background(), testwait.Patience)
	defer cancel()
	_ = m.Node.Leave(ctx) // the error is ignored, because there may be no node to hand over to
	if m.Engine != nil {
		m.Engine.Leave()
	}
	if err := m.close(); err != nil {
		c.t.Errorf("stopping %s: %v", m.Name, err)
	}
}

func (m *Member) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), testwait.Patience)
	defer cancel()
	errs := []error{m.Broker.Shutdown(ctx)}
	if m.Node != nil {
		errs = append(errs, m.Node.Close())
	}
	if m.Engine != nil {
		errs = append(errs, m.Engine.Close())
	}
	m.host.Kill()
	m.pipes.Wait()
	m.Broker, m.Engine, m.Node = nil, nil, nil
	return errors.Join(errs...)
}

// Connect connects a client to a node, until the test ends. It reconnects to that node only.
func (c *Cluster) Connect(i int, opts ...nats.Option) *nats.Conn {
	c.t.Helper()
	opts = append([]nats.Option{nats.SetCustomDialer(dialer{c.clients}), nats.SkipHostLookup(), nats.Timeout(testwait.Patience)}, opts...)
	nc, err := nats.Connect(c.name(i)+clientPort, opts...)
	if err != nil {
		c.t.Fatalf("connecting to %s: %v", c.name(i), err)
	}
	c.t.Cleanup(nc.Close)
	return nc
}

// Await polls until ok holds, and fails the test after [testwait.Patience].
func (c *Cluster) Await(what string, ok func() bool) {
	c.t.Helper()
	for end := time.Now().Add(testwait.Patience); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			c.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// Ready waits until the running nodes are connected to each other and have the meta state.
func (c *Cluster) Ready() {
	c.t.Helper()
	up := slices.DeleteFunc(slices.Clone(c.Nodes), func(m *Member) bool { return m.Node == nil })
	for _, m := range up {
		c.Await(m.Name+" is ready", func() bool { return len(m.Node.Mesh.Peers()) == len(up)-1 && (m.Engine == nil || m.synced()) })
	}
}

func (m *Member) synced() bool {
	ctx, cancel := context.WithTimeout(context.Background(), testwait.Patience)
	defer cancel()
	select {
	case <-m.Node.Cluster.Ready():
		return m.Node.Cluster.Sync(ctx) == nil
	case <-ctx.Done():
		return false
	}
}

// Leader is [Cluster.LeaderOf] for the global account.
func (c *Cluster) Leader(stream string) int {
	c.t.Helper()
	return c.LeaderOf(broker.GlobalAccount, stream)
}

// LeaderOf waits until a running node serves the stream, and returns its index.
func (c *Cluster) LeaderOf(account, stream string) (leader int) {
	c.t.Helper()
	c.Await(stream+" has a leader", func() bool {
		leader = slices.IndexFunc(c.Nodes, func(m *Member) bool {
			if m.Engine == nil {
				return false
			}
			s, ok := m.Engine.StreamOf(account, stream)
			return ok && s.Leading()
		})
		return leader >= 0
	})
	return leader
}
