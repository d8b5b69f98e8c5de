//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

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
		isNew := map[*rig.Node]bool{}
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
				err = errors.Join(r.settle(ctx, step.name), c.Verify(ctx), awaitView(ctx, n.URL(), before))
			}
			if isNew[n] = step.program == s.now.Hub; err == nil && isNew[n] {
				mixed := slices.ContainsFunc(c.Nodes, func(n *rig.Node) bool { return !isNew[n] })
				err = errors.Join(checkReconcile(ctx, c, n, s.old.version, mixed), checkNewCommands(ctx, c, n, mixed && s.old.version < v05))
			}
			if err != nil {
				return fmt.Errorf("%s: %w\nthe node's log is in %s", step.name, err, c.Dir)
			}
		}
		return nil
	})
}

// fill starts the cluster and its edge, and returns what must not change.
func (r *roll) fill(ctx context.Context, c *rig.Cluster) (view, error) {
	if err := errors.Join(c.Serve(r.site), c.Start(c.Nodes...)); err != nil {
		return nil, err
	}
	if err := errors.Join(c.CreateStream(ctx, arrived), furnish(ctx, r.site.HubURL(), len(c.Nodes)), r.site.StartEdge()); err != nil {
		return nil, err
	}
	if err := r.site.CreateStream(ctx, exported, "plant.>"); err != nil {
		return nil, err
	}
	if err := errors.Join(r.settle(ctx, "before"), c.Verify(ctx)); err != nil {
		return nil, err
	}
	return look(ctx, r.site.HubURL())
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

// awaitView waits until a node answers for all furnished streams, which must be unchanged.
func awaitView(ctx context.Context, url string, want view) error {
	var got view
	if err := rig.Retry(ctx, func(ctx context.Context) (err error) { got, err = look(ctx, url); return err }); err != nil {
		return err
	}
	return want.same(got)
}
