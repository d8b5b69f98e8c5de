//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/pgtest"
	"petiole/internal/testkit/udprelay"
	"petiole/test/faults/rig"
)

const (
	plants    = 20
	database  = "soak"
	round     = 10 * time.Second
	maxAge    = 10 * time.Minute // of the hubs' streams
	plantDisk = 8 << 20          // so small that delivered messages must give up their room
	cutEvery  = 24               // rounds
	cutRounds = 5
	askEvery  = 5 // rounds
)

// sizes are those of the plants' messages. An edge trims its log at 64 MiB, which only the largest reaches in an hour.
var sizes = []int{10_000, 500, 500, 500, 500}

// company is a hub of three nodes with a site, its plants and its database.
type company struct {
	nodes    []*server
	site     *server
	lines    []*udprelay.Relay // to each node, and to the site
	plants   []plant
	postgres *pgtest.Server
	broker   *server // mosquitto
	closing  closing
	secret   string // the file from which the plants' passwords derive
}

// plant is an edge with its traffic. A rule sums up the readings, so they have no subscriber.
type plant struct {
	origin                   string // its name in the tables
	data, commands, readings *flow
	orders                   *flow // from the plant's own hub
	onward                   *flow // only subscribes, to the data at the other end of the bridge
}

// soak runs a company for d. The counts must then be exact, and no program's needs may still grow.
func soak(ctx context.Context, dir string, p rig.Programs, d time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c := new(company)
	defer c.close()
	if err := c.startBroker(ctx, dir); err != nil {
		return err
	}
	if err := c.startHub(ctx, dir, p.Hub); err != nil {
		return err
	}
	if err := c.startSite(ctx, dir, p.Hub); err != nil {
		return err
	}
	for i := range plants {
		if err := c.openPlant(ctx, dir, p.Edge, i); err != nil {
			return err
		}
	}
	c.closing.began = time.Now()
	if err := c.publish(ctx); err != nil {
		return err
	}
	c.extend()
	peaks := levels{}
	for n, began := 0, time.Now(); time.Since(began) < d; n++ {
		quarter, next := min(int(4*time.Since(began)/d), 3), time.Now().Add(round)
		c.cut(n)
		if n%askEvery == 0 {
			if _, err := c.reconcile(ctx); err != nil {
				return err
			}
			if err := c.correct(); err != nil {
				return err
			}
		}
		if err := errors.Join(c.publish(ctx), peaks.watch(ctx, quarter, c.servers(), samplePause(n), next)); err != nil {
			return err
		}
	}
	c.cut(0)
	return errors.Join(peaks.judge(), c.verify(ctx))
}

func (c *company) startHub(ctx context.Context, dir, program string) error {
	cluster, err := rig.NewCluster(dir, program)
	if err != nil {
		return err
	}
	if c.postgres, err = pgtest.New(); err != nil {
		return err
	}
	if err := c.postgres.CreateDatabase(database); err != nil {
		return err
	}
	for _, n := range cluster.Nodes {
		if err := c.startNode(cluster, n); err != nil {
			return err
		}
	}
	var commands []string // a leading wildcard would overlap the orders
	for i := range plants {
		commands = append(commands, fmt.Sprintf("plant%d.cmd.>", i))
	}
	return cluster.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		for _, cfg := range []jetstream.StreamConfig{{Name: "DATA"}, {Name: "SUMS"}, {Name: "CMD", Subjects: commands, NoAck: true}} {
			cfg.Replicas, cfg.MaxAge = len(c.nodes), maxAge
			if _, err := js.CreateStream(ctx, cfg); err != nil {
				return err
			}
		}
		return nil
	})
}

func (c *company) startNode(cluster *rig.Cluster, n *rig.Node) error {
	edges, err := c.addLine()
	if err != nil {
		return err
	}
	others := cluster.Others(n)
	node, err := newServer(cluster.Dir, n.Name, cluster.Program, limits{maxQueued: 1000}, fmt.Sprintf(`server_name: %s
cluster { name: soak, listen: %q, routes: [%q, %q] }
%s
deliver: [{ stream: DATA, subjects: "*.data.>" }]
sinks: [{ stream: DATA, postgres: %[6]q, table: data }, { stream: SUMS, postgres: %[6]q, table: sums }]`,
		n.Name, n.RouteAddr, others[0].RouteAddr, others[1].RouteAddr, edges, c.postgres.URL(database)), c.bridgeKey())
	if err != nil {
		return err
	}
	c.nodes, n.Addr = append(c.nodes, node), node.addr
	return node.start()
}

// openPlant starts the i-th edge, and its clients at one of the nodes.
func (c *company) openPlant(ctx context.Context, dir, program string, i int) error {
	name, node, size := fmt.Sprint("plant", i), c.nodes[i%len(c.nodes)], sizes[i%len(sizes)]
	hub, origin := node, name
	if i < belowSite {
		hub, origin = c.site, siteName+" / "+name
	}
	edge, err := newServer(dir, name, program, limits{maxQueued: 1000, maxFile: plantDisk}, "link { carrier: quic, clients: true }")
	if err != nil {
		return err
	}
	if edge.login, err = c.login(ctx, name); err != nil {
		return err
	}
	p := plant{
		origin:   origin,
		data:     &flow{from: edge, to: node, topic: "data/a", filter: name + "/data/#", qos: "2", size: size},
		commands: &flow{from: node, to: edge, topic: name + "/cmd/a", filter: "cmd/#", qos: "2"},
		readings: &flow{from: edge, topic: "temp/a", qos: "1"},
		orders:   &flow{from: hub, to: edge, topic: "orders/" + name + "/job/" + plantUser + "/a", filter: "job/#", qos: "1"},
		onward:   &flow{to: c.broker, filter: name + "/data/#", qos: "1"},
	}
	c.plants = append(c.plants, p)
	token, err := hub.command(ctx, `edge join (\S+)`, "invite", name)
	if err != nil {
		return err
	}
	if err := edge.join(ctx, token); err != nil {
		return err
	}
	if _, err := edge.command(ctx, "linger 1s", "plan"); err != nil {
		return err
	}
	_, err = edge.command(ctx, "has reduced", "status")
	return errors.Join(err, p.data.subscribe(ctx), p.commands.subscribe(ctx), p.orders.subscribe(ctx), p.onward.subscribe(ctx))
}

func hasCut(n int) bool { return n%cutEvery >= cutEvery-cutRounds }

// samplePause returns the time between the samples of round n. In a cut, the edges' dials peak for less than a round.
func samplePause(n int) time.Duration {
	if hasCut(n) {
		return time.Second
	}
	return round
}

// cut sets the lines for round n. The cuts take each line in turn, and then all at once.
func (c *company) cut(n int) {
	turn := n / cutEvery % (len(c.lines) + 1)
	for i, line := range c.lines {
		line.SetBlackhole(hasCut(n) && (turn == i || turn == len(c.lines)))
	}
}

func (c *company) publish(ctx context.Context) error {
	done := make(chan error)
	for _, p := range c.plants {
		go func() {
			done <- errors.Join(p.data.publish(ctx, 30), p.commands.publish(ctx, 2), p.readings.publish(ctx, 30), p.orders.publish(ctx, 1))
		}()
	}
	var err error
	for range c.plants {
		err = errors.Join(err, <-done)
	}
	return err
}

// verify waits for the periods, the subscribers, the tables and all checks.
func (c *company) verify(ctx context.Context) error {
	if err := c.awaitComplete(ctx); err != nil {
		return err
	}
	fmt.Printf("deliver: reconcile has said complete %d times, closed %d times, and waiting %d times\n", c.closing.complete, c.closing.closed, c.closing.waiting)
	for _, p := range c.plants {
		p.onward.sent = p.data.sent
		for _, f := range []*flow{p.data, p.commands, p.orders, p.onward} {
			if err := f.await(ctx, f.sent, func() {}); err != nil {
				return err
			}
		}
		rows, n := p.data.sent, p.readings.sent
		err := errors.Join(
			c.awaitTotals(ctx, "count(*), count(DISTINCT raw)", "data", p.origin, rows, rows),
			c.awaitTotals(ctx, "sum((data->>'count')::numeric), sum((data#>>'{fields,value,sum}')::numeric)", "sums", p.origin, n, n*(n+1)/2))
		if err != nil {
			return err
		}
	}
	for _, s := range c.servers() {
		if _, err := s.command(ctx, "is well", "status", "--check"); err != nil {
			return err
		}
	}
	p := c.plants[0]
	fmt.Printf("deliver: each of %d plants has exactly its %d messages, also beyond the bridge, %d commands, %d orders and %d readings\n",
		plants, p.data.sent, p.commands.sent, p.orders.sent, p.readings.sent)
	return c.verifyCorrections()
}

func (c *company) awaitTotals(ctx context.Context, totals, table, edge string, want ...any) error {
	query := fmt.Sprintf("SELECT concat_ws(' ', %s) FROM %s WHERE edge = '%s'", totals, table, edge)
	return rig.Retry(ctx, func(context.Context) error {
		got, err := c.postgres.SQL(database, query)
		if err == nil && strings.TrimSpace(got) != fmt.Sprint(want...) {
			return fmt.Errorf("%s gives %s, not %v", query, got, want)
		}
		return err
	})
}

func (c *company) servers() []*server {
	all := append(slices.Clone(c.nodes), c.site)
	for _, p := range c.plants {
		all = append(all, p.data.from)
	}
	return all
}

func (c *company) close() {
	for _, s := range c.servers() {
		s.close()
	}
	c.broker.close()
	for _, line := range c.lines {
		_ = line.Close()
	}
	if c.postgres != nil {
		c.postgres.Close()
	}
}
