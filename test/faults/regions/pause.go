//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// pauses is the case "pause".
type pauses struct {
	megabytes  int
	limit      time.Duration
	natsServer string
}

// outcome is what the publishers of both regions have seen of a move.
type outcome struct {
	took, pause time.Duration
	failed      error
}

func (p pauses) run(ctx context.Context, dir, hub string) error {
	own, err := p.measure(ctx, filepath.Join(dir, "petiole"), hub)
	if err == nil && p.natsServer != "" {
		_, err = p.measure(ctx, filepath.Join(dir, "nats-server"), p.natsServer)
	}
	if own.pause > p.limit {
		err = errors.Join(err, fmt.Errorf("the pause of %v exceeds %v", own.pause, p.limit))
	}
	return errors.Join(err, own.failed)
}

// measure fills a stream in north, and moves it south. It then removes the stores, which may be large.
func (p pauses) measure(ctx context.Context, dir, program string) (o outcome, err error) {
	var stores []string
	err = withRegions(dir, program, func(north, south *rig.Region) error {
		for _, n := range slices.Concat(north.Nodes, south.Nodes) {
			stores = append(stores, n.Store)
		}
		if err := errors.Join(north.Start(north.Nodes...), south.Start(south.Nodes...)); err != nil {
			return err
		}
		if err := p.fill(ctx, north); err != nil {
			return err
		}
		o, err = watchMove(ctx, north, south)
		return err
	})
	if err != nil {
		return o, err
	}
	for _, store := range stores {
		os.RemoveAll(store)
	}
	fmt.Printf("regions: %s moves %d MB in %v; the longest pause of a publisher is %v\n", filepath.Base(dir), p.megabytes, o.took, o.pause)
	if o.failed != nil {
		fmt.Println(o.failed)
	}
	return o, nil
}

func watchMove(ctx context.Context, north, south *rig.Region) (o outcome, _ error) {
	clients, err := startClients(ctx, north, south)
	if err == nil {
		err = clients.advance(ctx)
	}
	began := time.Now()
	if err == nil {
		err = south.Take(ctx, stream)
	}
	if o.took = time.Since(began).Round(100 * time.Millisecond); err == nil {
		err = clients.advance(ctx)
	}
	o.pause, o.failed = clients.stop(ctx)
	return o, err
}

// fill stores random messages of 1 kB.
func (p pauses) fill(ctx context.Context, north *rig.Region) error {
	if err := createSales(ctx, north); err != nil {
		return err
	}
	leader, err := north.Leader(ctx, stream, 2)
	if err != nil {
		return err
	}
	nc, err := nats.Connect(leader.URL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(rig.Patience))
	payload := make([]byte, 1000)
	for n := 1; n <= p.megabytes*1000 && err == nil; n++ {
		if rand.Read(payload); n%1000 != 0 {
			err = nc.Publish("web.old", payload)
			continue
		}
		var ack *jetstream.PubAck
		if ack, err = js.Publish(ctx, "web.old", payload); err == nil && ack.Sequence != uint64(n) {
			err = fmt.Errorf("the stream has %d of %d messages", ack.Sequence, n)
		}
	}
	return err
}

// createSales asks a region to create the stream in north.
func createSales(ctx context.Context, at *rig.Region) error {
	return at.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{
			Name: stream, Subjects: []string{"web.>"}, Replicas: 3, Placement: &jetstream.Placement{Tags: []string{"region:north"}},
		})
		return err
	})
}
