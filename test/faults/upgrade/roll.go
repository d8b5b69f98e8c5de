//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"petiole/test/faults/rig"
)

// way describes one variant of the upgrade: which program is upgraded first, and how the old
// programs are ended.
type way struct {
	// first and second name the programs in the order in which they are upgraded.
	first, second string
	killed        bool // the old programs are killed, not stopped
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
	r := &roll{setup: s, ledger: rig.NewLedger()}
	r.site = &rig.Site{Dir: s.dir, Programs: s.old, Exports: []rig.Export{
		{Stream: exported, To: arrived},
		// Export these two streams too: the edge keeps their messages until the hub has them.
		{Stream: "WORK", To: arrived + "_WORK"},
		{Stream: "INTEREST", To: arrived + "_INTEREST"},
	}}
	r.site.Permissions = `subscribe: "{name}.cmd.>"`
	if err := errors.Join(r.site.Prepare(), r.site.WriteEdgeConfig(liveEntry)); err != nil {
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
	if err := errors.Join(r.site.StartHub(), r.site.StartEdge()); err != nil {
		return err
	}
	if err := r.site.CreateStream(ctx, exported, "plant.>"); err != nil {
		return err
	}
	if err := rig.Furnish(ctx, r.site.EdgeURL(), 1); err != nil {
		return fmt.Errorf("the released edge: %w", err)
	}
	if err := r.settle(ctx, "before"); err != nil {
		return err
	}
	for _, program := range []string{w.first, w.second} {
		if err := r.replace(ctx, program, w.killed); err != nil {
			return fmt.Errorf("new %s: %w", program, err)
		}
	}
	return r.grow(ctx, w.killed)
}

// grow starts a new cluster whose first node uses the hub's store, while the edge
// keeps running. Then it restarts the nodes one by one.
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
		if err := c.Start(n); err != nil {
			return err
		}
	}
	if err := r.settle(ctx, "as a cluster"); err != nil {
		return err
	}
	return c.Verify(ctx)
}

// replace stops or kills the edge or the hub while clients publish messages that the hub does not
// have yet. It then starts this checkout's program on the same store, and checks all data.
func (r *roll) replace(ctx context.Context, program string, kill bool) error {
	p, start := r.site.Edge, r.site.StartEdge
	if program == "hub" {
		p, start = r.site.Hub, r.site.StartHub
	}
	before, err := rig.Look(ctx, r.site.EdgeURL(), rig.Furnished...)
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
		r.site.Programs.Hub = r.now.Hub
	} else {
		r.site.Programs.Edge = r.now.Edge
	}
	if err := start(); err != nil {
		return err
	}
	if err := before.Check(ctx, r.site.EdgeURL()); err != nil {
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
