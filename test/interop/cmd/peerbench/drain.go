package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// caseDrain is the case in which a hub of three nodes returns after an outage, and many edges drain
// into one stream. Each edge is a process of its own, on the loopback interface.
const caseDrain = "drain"

const (
	metricHubCPU = "hub's CPU"
	metricCrowd  = "many edges to one"
)

// runDrain is like runOnce, but runs the case caseDrain: first with many edges, then with one.
func runDrain(ctx context.Context, r *replay, peer, binary, dir string, o *options) ([]metric, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Minute)
	defer cancel()
	d := drain{replay: r, peer: peer, binary: binary, o: o}
	many, err := d.run(ctx, filepath.Join(dir, "many"), o.shops, o.rows)
	if err != nil {
		return nil, err
	}
	one, err := d.run(ctx, filepath.Join(dir, "one"), 1, o.shops*o.rows)
	if err != nil {
		return nil, fmt.Errorf("with one edge: %w", err)
	}
	return []metric{
		millis("first message", many.first),
		millis("last message", many.last),
		rate("rate", many.later, many.last-many.first),
		{metricHubCPU, "us/msg", "less", many.cpu},
		{metricPeak, "MiB", "less", many.peak},
		{metricHubCPU + ", one edge", "us/msg", "less", one.cpu},
		{metricCrowd, "times", "less", many.cpu / one.cpu},
	}, nil
}

// drain is the set-up of that case.
type drain struct {
	*replay
	peer, binary string
	o            *options
}

// drained is the result of one outage.
type drained struct {
	first, last time.Duration // from the hub's start until it had these messages
	later       int           // messages that arrived between the two
	cpu         float64       // of all nodes, in microseconds for a message
	peak        float64       // anonymous memory of the node that took the most, in MiB
}

// run measures one outage in which each edge stores that many rows.
func (d *drain) run(ctx context.Context, dir string, edges, rows int) (*drained, error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	hub, err := d.newHub(dir)
	if err != nil {
		return nil, err
	}
	defer hub.Close()
	var clients []jetstream.JetStream
	var names []string
	for i := range edges {
		name := fmt.Sprint("edge", i)
		e, err := newLinked(d.peer, d.binary, dir, name, d.edgeConf(d.peer, dir, name, hub.links[i%len(hub.links)]), d.o)
		if err != nil {
			return nil, err
		}
		defer e.kill()
		js, err := e.startExporting(ctx, false)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		defer js.Conn().Close()
		clients, names = append(clients, js), append(names, name)
	}
	if err := hub.meet(ctx, d.peer, names...); err != nil {
		return nil, err
	}
	message, err := d.backlog(d.o)
	if err != nil {
		return nil, err
	}
	for i, js := range clients {
		err := fill(ctx, js, rows, func(row int) *nats.Msg { return &nats.Msg{Subject: "bench.js", Data: message(i*rows + row)} })
		if err != nil {
			return nil, fmt.Errorf("fill %s: %w", names[i], err)
		}
	}
	return hub.drain(ctx, uint64(edges), uint64(edges*rows))
}

// newHub returns a hub that listens on the loopback interface.
func (d *drain) newHub(dir string) (*replayHub, error) {
	return newReplayHub(d.replay, d.peer, d.binary, dir, d.o, func(int) (string, error) {
		port, err := rig.FreePort()
		if d.peer == peerPetiole {
			port, err = rig.FreeUDPPort()
		}
		return rig.Addr(port), err
	})
}

// drain starts the hub, whose stream has some messages already, and waits for the backlog.
func (h *replayHub) drain(ctx context.Context, had, backlog uint64) (_ *drained, err error) {
	started := time.Now()
	if err := h.Start(h.Nodes...); err != nil {
		return nil, err
	}
	d := new(drained)
	for _, n := range h.Nodes {
		m := watchMemory(n.Process)
		defer func() {
			err = errors.Join(err, m.stop())
			d.peak = max(d.peak, m.most())
		}()
	}
	early, err := h.await(ctx, had+1)
	if err != nil {
		return nil, err
	}
	d.first = time.Since(started)
	have, err := h.await(ctx, had+backlog)
	if err != nil {
		return nil, err
	}
	d.last, d.later = time.Since(started), int(have-early)
	if have != had+backlog || early == have {
		return nil, fmt.Errorf("the hub has %d of %d messages, and had %d when first asked; more -rows help if those are equal", have, had+backlog, early)
	}
	if _, err := h.Leader(ctx, "COPY", len(h.Nodes)-1); err != nil { // the followers' work counts too
		return nil, err
	}
	cpu, err := h.cpu()
	d.cpu = cpu.Seconds() * 1e6 / float64(backlog)
	return d, err
}
