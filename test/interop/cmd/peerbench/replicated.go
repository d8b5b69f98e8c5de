package main

import (
	"context"
	"errors"

	"petiole/test/faults/rig"
)

// runReplicated is like runOnce, but runs the case on a cluster of three nodes. The client always
// connects to the stream's leader. Otherwise chance could give one of the compared servers an extra
// network hop.
func runReplicated(ctx context.Context, c benchCase, peer, binary, dir string, o *options) ([]metric, error) {
	if peer == peerPetiole {
		binary = o.hub
	}
	cluster, err := rig.NewCluster(dir, binary)
	if err != nil {
		return nil, err
	}
	defer cluster.Close()
	e := &env{peer: peer, duration: o.duration, accounts: c.accounts, replicas: 3, window: 5000}
	cluster.SyncAlways = c.syncAlways
	for _, n := range cluster.Nodes {
		n.More = e.users()
	}
	ctx, cancel := context.WithTimeout(ctx, 4*o.duration+rig.Patience)
	defer cancel()
	if err := cluster.Start(cluster.Nodes...); err != nil {
		return nil, err
	}
	if err := cluster.CreateStream(ctx, "BENCH", "bench.js"); err != nil {
		return nil, err
	}
	leader, err := cluster.Leader(ctx, "BENCH", 2)
	if err != nil {
		return nil, err
	}
	e.proc, e.url = leader.Process, leader.URL()
	if err := e.neighbours(); err != nil {
		return nil, err
	}
	ms, messages, cpu, err := c.run(ctx, e)
	if messages > 0 {
		ms = append(ms, metric{"leader's CPU", "us/msg", "less", cpu.Seconds() * 1e6 / float64(messages)})
	}
	return ms, errors.Join(err, e.stop())
}
