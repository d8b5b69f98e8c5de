//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// failover measures how long a publisher on a surviving node waits after the leader's death.
func (o *options) failover(ctx context.Context) error {
	median, longest, err := o.failovers(ctx, "hub", o.programs.Hub)
	if err == nil && o.natsServer != "" {
		_, _, err = o.failovers(ctx, "nats-server", o.natsServer)
	}
	if err == nil && o.check && (median > time.Second || longest > 3*time.Second) {
		return errors.New("the goals are 1 s and 3 s")
	}
	return err
}

func (o *options) failovers(ctx context.Context, name, program string) (median, longest time.Duration, err error) {
	var waits []time.Duration
	err = o.withCluster("failover", program, func(c *rig.Cluster) error {
		if err := c.Start(c.Nodes...); err != nil {
			return err
		}
		if err := c.CreateStream(ctx, ledgerStream, ledgerSubject); err != nil {
			return err
		}
		for range o.faults {
			leader, err := c.Leader(ctx, ledgerStream, 2)
			if err != nil {
				return err
			}
			wait, err := killAndPublish(ctx, leader, c.Others(leader)[o.rand.IntN(2)])
			if err != nil {
				return err
			}
			waits = append(waits, wait.Round(time.Millisecond))
			if err := c.Start(leader); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return 0, 0, err
	}
	slices.Sort(waits)
	median, longest = waits[len(waits)/2], waits[len(waits)-1]
	fmt.Printf("cluster: failover: %s: %d kills, median %v, longest %v\n", name, len(waits), median, longest)
	return median, longest, nil
}

// killAndPublish returns the time from a node's SIGKILL to the next acknowledgement on another.
func killAndPublish(ctx context.Context, victim, survivor *rig.Node) (time.Duration, error) {
	js, err := connect(survivor)
	if err != nil {
		return 0, err
	}
	defer js.Conn().Close()
	publish := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		_, err := js.Publish(ctx, ledgerSubject, nil, jetstream.WithRetryAttempts(0))
		return err
	}
	if err := rig.Retry(ctx, publish); err != nil {
		return 0, err
	}
	killed := time.Now()
	victim.Kill()
	err = rig.Retry(ctx, publish)
	return time.Since(killed), err
}
