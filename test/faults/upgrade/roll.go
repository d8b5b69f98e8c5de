//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// way describes one variant of the upgrade: which program is upgraded first, and how the old
// programs are ended.
type way struct {
	name string
	// first and second name the programs in the order in which they are upgraded.
	first, second string
	killed        bool // the old programs are killed, not stopped
}

var ways = []way{
	{"hub first", "hub", "edge", false},
	{"edge first and killed", "edge", "hub", true},
}

// roll holds the state of one rolling upgrade.
type roll struct {
	setup
	site   *rig.Site
	ledger *rig.Ledger
	next   int // number of the next publisher
}

func (w way) run(ctx context.Context, s setup) error {
	return runRoll(s, func(r *roll) error { return r.steps(ctx, w) })
}

// runRoll calls steps with a site of the old programs, which have not started.
func runRoll(s setup, steps func(*roll) error) error {
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return err
	}
	r := &roll{setup: s, ledger: rig.NewLedger()}
	r.site = &rig.Site{Dir: s.dir, Programs: s.old.Programs, Exports: []rig.Export{
		{Stream: exported, To: arrived},
		// Export these two streams too: newer edges keep their messages until the hub has them.
		{Stream: "WORK", To: arrived + "_WORK"},
		{Stream: "INTEREST", To: arrived + "_INTEREST"},
	}}
	if err := r.site.Prepare(); err != nil {
		return err
	}
	defer r.site.Close()
	if err := steps(r); err != nil {
		return withLogs(err, r.site)
	}
	return nil
}

// withLogs adds the ends of the site's logs to an error.
func withLogs(err error, s *rig.Site) error {
	var logs strings.Builder
	for _, p := range []*rig.Process{s.Edge, s.Hub} {
		if p != nil {
			fmt.Fprintf(&logs, "\n%s's log ends with:\n%s", p.Name(), p.Log(3000))
		}
	}
	return fmt.Errorf("%w%s", err, logs.String())
}

func (r *roll) steps(ctx context.Context, w way) error {
	if err := errors.Join(r.configure(), r.site.StartHub(), r.site.StartEdge()); err != nil {
		return err
	}
	if err := r.site.CreateStream(ctx, exported, "plant.>"); err != nil {
		return err
	}
	if err := furnish(ctx, r.site.EdgeURL(), 1); err != nil {
		return fmt.Errorf("the released edge: %w", err)
	}
	if err := r.settle(ctx, "before"); err != nil {
		return err
	}
	for _, program := range []string{w.first, w.second} {
		if err := r.replace(ctx, program, w.killed, r.now); err != nil {
			return fmt.Errorf("new %s: %w", program, err)
		}
	}
	// Downgrade: the old programs must run on the cleanly stopped stores.
	for _, program := range []string{w.second, w.first} {
		if err := r.replace(ctx, program, false, r.old.Programs); err != nil {
			return fmt.Errorf("old %s again: %w", program, err)
		}
	}
	if r.old.version >= v03 { // it refuses none of the following stores
		return r.grow(ctx, w.killed)
	}
	if err := r.mirror(ctx); err != nil {
		return fmt.Errorf("with a mirror: %w", err)
	}
	if !w.killed { // once is enough
		if err := checkMQTTStore(ctx, r.site, r.now.Edge); err != nil {
			return fmt.Errorf("with MQTT: %w", err)
		}
		if err := checkScheduleStore(ctx, r.site, r.now.Edge); err != nil {
			return fmt.Errorf("with schedules and counters: %w", err)
		}
	}
	return r.grow(ctx, w.killed)
}

// mirror checks that the old release's edge refuses to open a store that contains a mirror stream,
// and opens it again once the mirror is deleted.
func (r *roll) mirror(ctx context.Context) error {
	if err := r.site.Edge.Stop(rig.StopTimeout); err != nil {
		return err
	}
	if err := withNewEdge(r.site, r.now.Edge, "", func(js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "MIRROR", Mirror: &jetstream.StreamSource{Name: "AGING"}})
		return err
	}); err != nil {
		return err
	}
	if err := refused("edge", "a mirror", r.site.StartEdge); err != nil {
		return err
	}
	if err := withNewEdge(r.site, r.now.Edge, "", func(js jetstream.JetStream) error { return js.DeleteStream(ctx, "MIRROR") }); err != nil {
		return err
	}
	return r.site.StartEdge()
}

// withNewEdge runs the program newEdge on the store of the site's stopped edge, for one change. more
// is added to its configuration.
func withNewEdge(s *rig.Site, newEdge, more string, change func(jetstream.JetStream) error) (err error) {
	old := s.Programs.Edge
	s.Programs.Edge = newEdge
	defer func() { s.Programs.Edge, err = old, errors.Join(err, s.WriteEdgeConfig("")) }()
	if err := errors.Join(s.WriteEdgeConfig(more), s.StartEdge()); err != nil {
		return err
	}
	nc, err := nats.Connect(s.EdgeURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	return errors.Join(change(js), s.Edge.Stop(rig.StopTimeout))
}

// grow starts a new cluster whose first node uses the store of the old release's hub, while the old
// release's edge keeps running. Then it restarts the nodes one by one.
func (r *roll) grow(ctx context.Context, kill bool) error {
	if kill {
		r.site.Hub.Kill()
	} else if err := r.site.Hub.Stop(rig.StopTimeout); err != nil {
		return err
	}
	c, err := rig.NewCluster(r.site.Dir, r.now.Hub)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Serve(r.site); err != nil {
		return err
	}
	if err := c.Start(c.Nodes...); err != nil {
		return err
	}
	for _, n := range c.Nodes {
		if err := r.publish(ctx); err != nil {
			return err
		}
		if _, err := c.Leader(ctx, arrived, 2); err != nil { // the cluster adds the stream's replicas automatically
			return err
		}
		if err := n.Stop(rig.StopTimeout); err != nil {
			return err
		}
		if n.Store == r.site.HubStore && r.old.version < v02 {
			if err := refused("hub", "replicas", r.site.StartHub); err != nil {
				return err
			}
		}
		if err := c.Start(n); err != nil {
			return err
		}
	}
	if err := r.settle(ctx, "as a cluster"); err != nil {
		return err
	}
	return c.Verify(ctx)
}

// refused checks that a program of the old release refuses to open a store with newer data that it
// would mishandle.
func refused(program, what string, start func() error) error {
	switch err := start(); {
	case err == nil:
		return fmt.Errorf("the released %s serves a store with %s", program, what)
	case !errors.Is(err, rig.ErrEnded) || !strings.Contains(err.Error(), "with status 73;") || !strings.Contains(err.Error(), "version of the program"):
		return fmt.Errorf("the released %s does not refuse a store with %s for its version: %w", program, what, err)
	}
	fmt.Printf("upgrade: the released %s refuses a store with %s\n", program, what)
	return nil
}

// replace stops or kills the edge or the hub while clients publish messages that the hub does not
// have yet. It then starts that program's version from by on the same store, and checks all data.
func (r *roll) replace(ctx context.Context, program string, kill bool, by rig.Programs) error {
	p, start := r.site.Edge, r.site.StartEdge
	if program == "hub" {
		p, start = r.site.Hub, r.site.StartHub
	}
	before, err := look(ctx, r.site.EdgeURL())
	if err != nil {
		return err
	}
	stop := r.begin(ctx)
	acked, _ := r.ledger.Acknowledged()
	err = r.ledger.WaitAcknowledged(ctx, acked+r.rows/2)
	if program == "edge" {
		err = errors.Join(err, stop())
	}
	if kill {
		p.Kill()
	} else {
		err = errors.Join(err, p.Stop(rig.StopTimeout))
	}
	if program == "hub" {
		err = errors.Join(err, r.ledger.WaitAcknowledged(ctx, acked+r.rows), stop())
	}
	if err != nil {
		return err
	}
	if program == "hub" {
		r.site.Programs.Hub = by.Hub
	} else {
		r.site.Programs.Edge = by.Edge
	}
	if err := errors.Join(r.configure(), start()); err != nil {
		return err
	}
	after, err := look(ctx, r.site.EdgeURL())
	if err != nil {
		return err
	}
	if err := before.same(after); err != nil {
		return err
	}
	if err := r.settle(ctx, "with another "+program); err != nil {
		return err
	}
	return r.checkLive(ctx)
}

// begin starts publishers; the returned function ends them.
func (r *roll) begin(ctx context.Context) func() error {
	crew := &rig.Crew{}
	for range 2 {
		crew.Loads = append(crew.Loads, &rig.Load{
			URL: r.site.EdgeURL(), Prefix: fmt.Sprintf("plant.%d.", r.next), Publisher: r.next, Window: 32,
			Ledger: r.ledger, Rows: &rig.Endless{Seed: uint64(r.next) + 5},
		})
		r.next++
	}
	return crew.Go(ctx)
}

// publish returns when the edge has acknowledged the messages of one step.
func (r *roll) publish(ctx context.Context) error {
	stop := r.begin(ctx)
	acked, _ := r.ledger.Acknowledged()
	return errors.Join(r.ledger.WaitAcknowledged(ctx, acked+r.rows), stop())
}

// settle publishes, waits until the hub has everything, and compares both sides
// with what was acknowledged.
func (r *roll) settle(ctx context.Context, when string) error {
	if err := r.publish(ctx); err != nil {
		return err
	}
	edge, hub, err := r.both(ctx)
	if err != nil {
		return err
	}
	for _, v := range []rig.Verdict{r.ledger.Check("at the edge "+when, edge), rig.Compare("at the hub "+when, edge, hub)} {
		fmt.Println("upgrade:", v)
		if !v.OK() {
			return errors.New("what was acknowledged is not what is held")
		}
	}
	return nil
}

// both returns the messages at the edge and at the hub, once both hold the same number. It has to
// wait, because the stopped publishers may have left messages in flight.
func (r *roll) both(ctx context.Context) (edge, hub []rig.Held, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.linking)
	defer cancel()
	for {
		if edge, err = r.site.ReadEdge(ctx, exported, 1); err != nil {
			return nil, nil, err
		}
		if err := r.site.WaitHub(ctx, arrived, uint64(len(edge))); err != nil {
			return nil, nil, err
		}
		if hub, err = r.site.ReadHub(ctx, arrived, 1); err != nil {
			return nil, nil, err
		}
		msgs, _, err := rig.StreamLastAt(ctx, r.site.EdgeURL(), exported)
		if err != nil || msgs == uint64(len(edge)) {
			return edge, hub, err
		}
	}
}
