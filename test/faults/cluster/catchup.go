//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// catchUp lets node c miss more than the logs hold. The nodes with the indexes in old run the predecessor.
func (o *options) catchUp(ctx context.Context, name string, old ...int) error {
	return o.withCluster(name, o.programs.Hub, func(c *rig.Cluster) error {
		for _, i := range old {
			c.Nodes[i].Program = o.oldHub
		}
		var sum counts
		r := &round{Cluster: c, rand: o.rand, pace: 4 * o.pace, disks: map[*rig.Node]*rig.Disk{}}
		if err := errors.Join(r.run(ctx, nemesis{strike: (*round).absence, disks: true}, 1, &sum), r.close()); err != nil {
			return fmt.Errorf("%w\nfaults: %q", err, r.story)
		}
		fmt.Printf("cluster: %s: %q: acknowledged %d, found %d; replicas equal\n", name, r.story, sum.Acknowledged, sum.Found)
		return nil
	})
}

// catchUpMixed runs catchUp with the predecessor as the leader, and as the absent node.
func (o *options) catchUpMixed(ctx context.Context) (err error) {
	if o.oldHub == "" {
		if o.oldHub, err = rig.BuildPredecessor(ctx, o.dir, "hub"); err != nil {
			return err
		}
	}
	return errors.Join(o.catchUp(ctx, "old-leader", 1), o.catchUp(ctx, "old-absent", 2))
}

// absence cuts the power of node c, later that of the others, and that of c again while it catches up
// with the leader b. It must keep its file.
func (r *round) absence(ctx context.Context) error {
	a, b, c := r.Nodes[0], r.Nodes[1], r.Nodes[2]
	var before string
	for _, step := range []func() error{
		func() error { return r.publishBulk(ctx, 100, 40) },
		func() (err error) {
			r.load.rest(func() { err = r.Verify(ctx) })
			before, _ = c.LargestFile()
			return err
		},
		func() error { return r.cutPower(c) },
		func() error { return r.publishBulk(ctx, 101, 100) },
		func() error { return r.cutPower(a, b) },
		func() error { return r.Start(a, b) },
		func() error { return r.publishBulk(ctx, 102, 20) },
		func() error { return r.lead(ctx, b) },
		func() error { return r.interruptCatchUp(ctx, c) },
		func() error { return r.interruptCatchUp(ctx, c) },
		func() error { return r.Start(c) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	if _, err := r.Leader(ctx, ledgerStream, 2); err != nil {
		return err
	}
	if after, _ := c.LargestFile(); after != before {
		return fmt.Errorf("the replica was in %s, and is in %s", before, after)
	}
	return nil
}

// publishBulk adds large messages to the ledger.
func (r *round) publishBulk(ctx context.Context, publisher, mib int) error {
	const size = 128 << 10
	publish := r.load.publisher(r.load.clients[0], publisher, size, size)
	for range mib << 20 / size {
		if err := rig.Retry(ctx, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 10*requestTimeout)
			defer cancel()
			return publish(ctx)
		}); err != nil {
			return err
		}
	}
	return nil
}

// lead makes n the ledger's leader.
func (r *round) lead(ctx context.Context, n *rig.Node) error {
	return r.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		if leader, err := r.Leader(ctx, ledgerStream, 1); err != nil || leader == n {
			return err
		}
		return errors.Join(fmt.Errorf("%s does not lead", n.Name), request(ctx, js, "STREAM.LEADER.STEPDOWN."+ledgerStream, ""))
	})
}

// interruptCatchUp starts a node, and cuts its power when it has written a part of what it missed.
func (r *round) interruptCatchUp(ctx context.Context, n *rig.Node) error {
	ctx, cancel := context.WithTimeout(ctx, rig.Patience)
	defer cancel()
	err := r.Start(n)
	for limit := 15 + r.rand.IntN(25); err == nil; err = rig.Pause(ctx, time.Millisecond) {
		if written, err := n.IO("wchar"); err != nil || int(written>>20) >= limit {
			r.note("power cut at %s after %d MiB", n.Name, written>>20)
			return errors.Join(err, r.cutPower(n))
		}
	}
	return err
}
