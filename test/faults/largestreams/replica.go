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

// replica judges the return of a node that has missed a fifth of a stream. The stream is at its limit,
// and the other nodes restart meanwhile.
func (b *bench) replica(ctx context.Context) error {
	c, err := rig.NewCluster(b.dir, b.Hub)
	if err != nil {
		return err
	}
	defer c.Close()
	absent, missed := &server{Node: c.Nodes[2], cluster: c}, max(b.megabytes/5, 100)
	others := c.Others(absent.Node)
	for _, step := range []func() error{
		func() error { return c.Start(c.Nodes...) },
		func() error { return b.createReplicated(ctx, c) },
		func() error { return fillCluster(ctx, c, b.megabytes) },
		func() error { return awaitCurrent(ctx, c, absent.Node) },
		absent.stopCold,
		func() error { return fillCluster(ctx, c, missed) },
		func() error { return errors.Join(others[0].Stop(rig.StopTimeout), others[1].Stop(rig.StopTimeout)) },
		func() error { return c.Start(c.Nodes...) },
		func() error { return awaitCurrent(ctx, c, absent.Node) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	work, err := costSoFar(absent.Process)
	if err != nil {
		return err
	}
	fmt.Printf("  a node that missed %d of %d MB %v\n", missed, b.megabytes, work)
	b.limit("  read and written", work.read+work.written, 4*float64(missed)+200, "MB")
	return c.Verify(ctx)
}

func (b *bench) createReplicated(ctx context.Context, c *rig.Cluster) error {
	return c.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		s, err := js.CreateStream(ctx, jetstream.StreamConfig{
			Name: salesStream, Subjects: []string{salesSubjects}, Replicas: 3, MaxBytes: int64(b.megabytes) * megabyte,
		})
		if err == nil {
			_, err = s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "refunds", FilterSubject: "s.*.pos.refund"})
		}
		return err
	})
}

// fillCluster fills the stream in small parts, because a change of leaders makes it repeat one.
func fillCluster(ctx context.Context, c *rig.Cluster, megabytes int) (err error) {
	const part = 10
	for ; megabytes > 0 && err == nil; megabytes -= part {
		err = rig.Retry(ctx, func(ctx context.Context) error {
			leader, err := c.Leader(ctx, salesStream, 0)
			if err != nil {
				return err
			}
			js, err := (&server{Node: leader}).connect()
			if err != nil {
				return err
			}
			defer js.Conn().Close()
			ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
			defer cancel()
			return fill(ctx, js, min(part, megabytes))
		})
	}
	return err
}

// awaitCurrent waits until all replicas are current, and n is idle. A large copy takes longer than [rig.Patience].
func awaitCurrent(ctx context.Context, c *rig.Cluster, n *rig.Node) error {
	for {
		if _, err := c.Leader(ctx, salesStream, 2); err == nil {
			return awaitIdle(ctx, n.Process)
		} else if ctx.Err() != nil || !n.Alive() {
			return err
		}
	}
}
