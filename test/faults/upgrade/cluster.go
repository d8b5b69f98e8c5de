//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"

	"petiole/test/faults/rig"
)

// runFilledCluster upgrades three nodes one by one, while an old edge exports to them. The first node
// also goes back once.
func runFilledCluster(ctx context.Context, s setup) error {
	return runRoll(s, func(r *roll) error {
		c, err := rig.NewCluster(s.dir, s.old.Hub)
		if err != nil {
			return err
		}
		defer c.Close()
		before, err := r.fill(ctx, c)
		if err != nil {
			return fmt.Errorf("fill the old cluster: %w", err)
		}
		for _, step := range []struct {
			name    string
			node    int
			program string
		}{
			{"with one new node", 0, s.now.Hub},
			{"with that node old again", 0, s.old.Hub},
			{"with another new node", 1, s.now.Hub},
			{"with two new nodes", 2, s.now.Hub},
			{"with three new nodes", 0, s.now.Hub},
		} {
			n := c.Nodes[step.node]
			c.Program = step.program
			err := r.restartNode(ctx, c, n)
			if err == nil {
				err = errors.Join(r.settle(ctx, step.name), c.Verify(ctx), before.Check(ctx, n.URL()), awaitBooks(ctx, c, n))
			}
			if err != nil {
				return fmt.Errorf("%s: %w\nthe node's log is in %s", step.name, err, c.Dir)
			}
		}
		return nil
	})
}

// fill starts the cluster and its edge, and returns what must not change.
func (r *roll) fill(ctx context.Context, c *rig.Cluster) (rig.View, error) {
	if err := errors.Join(c.Serve(r.site), c.Start(c.Nodes...)); err != nil {
		return nil, err
	}
	if err := errors.Join(c.CreateStream(ctx, arrived), rig.Furnish(ctx, r.site.HubURL(), len(c.Nodes)), r.site.StartEdge()); err != nil {
		return nil, err
	}
	if err := r.site.CreateStream(ctx, exported, "plant.>"); err != nil {
		return nil, err
	}
	if err := errors.Join(r.settle(ctx, "before"), c.Verify(ctx)); err != nil {
		return nil, err
	}
	return rig.Look(ctx, r.site.HubURL(), rig.Furnished...)
}

// restartNode starts n again with the cluster's program. The node misses some messages, and catches up.
func (r *roll) restartNode(ctx context.Context, c *rig.Cluster, n *rig.Node) error {
	if err := n.Stop(rig.StopTimeout); err != nil {
		return err
	}
	if err := errors.Join(r.publish(ctx), c.Start(n)); err != nil {
		return err
	}
	_, err := c.Leader(ctx, arrived, 2)
	return err
}

// awaitBooks waits until a node finds no gap in the periods.
func awaitBooks(ctx context.Context, c *rig.Cluster, n *rig.Node) error {
	return rig.Retry(ctx, func(ctx context.Context) error {
		_, err := rig.Output(ctx, c.Program, "reconcile", "-c", c.Config(n))
		return err
	})
}
