package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"petiole/test/faults/rig"
)

// The kinds of connection between the publisher's node and the subscriber's node. Each is named
// after its configuration block.
const (
	hopRoute   = "cluster"
	hopGateway = "gateway"
)

// runHop is like runOnce, but runs the case on two connected nodes without JetStream. Subscribers
// connect to the second node.
func runHop(ctx context.Context, c benchCase, peer, binary, dir string, o *options) ([]metric, error) {
	if c.hop != hopRoute && c.hop != hopGateway {
		return runLink(ctx, c, peer, binary, dir, o)
	}
	if peer == peerPetiole {
		binary = o.hub
	}
	var addrs [4]string // the client addresses of both nodes, followed by their addresses for the route or gateway between them
	for i := range addrs {
		port, err := rig.FreePort()
		if err != nil {
			return nil, err
		}
		addrs[i] = rig.Addr(port)
	}
	var nodes [2]*env
	for i := range nodes {
		e := &env{peer: peer, binary: binary, dir: filepath.Join(dir, fmt.Sprint(i)), addr: addrs[i], url: "nats://" + addrs[i], duration: o.duration}
		if err := e.writeHop(c.hop, i, addrs[2+i], addrs[3-i]); err != nil {
			return nil, err
		}
		nodes[i] = e
	}
	return runPair(ctx, c, nodes[0], nodes[1], nodes)
}

// runPair starts the servers near and far, in the sequence given by order. It runs the case with
// the publishers on near and the subscribers on far.
func runPair(ctx context.Context, c benchCase, near, far *env, order [2]*env) (ms []metric, err error) {
	ctx, cancel := context.WithTimeout(ctx, 4*near.duration+rig.Patience+c.extra)
	defer cancel()
	for _, e := range order {
		defer e.kill()
		defer context.AfterFunc(ctx, e.kill)()
		if err := e.start(); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, e.stop()) }()
	}
	near.far = far
	ms, messages, cpu, err := c.run(ctx, near)
	if messages > 0 {
		ms = append(ms, metric{metricCPU, "us/msg", "less", cpu.Seconds() * 1e6 / float64(messages)})
	}
	return ms, err
}

// writeHop writes the configuration of node i.
func (e *env) writeHop(hop string, i int, listen, other string) error {
	text := fmt.Sprintf("listen: %q\nserver_name: n%d\n", e.addr, i)
	if e.peer == peerPetiole {
		text += fmt.Sprintf("store_dir: %q\n", e.store())
	}
	if hop == hopRoute {
		text += fmt.Sprintf("cluster { name: c, listen: %q, routes: [%q] }\n", listen, "nats://"+other)
	} else {
		text += fmt.Sprintf("gateway { name: c%d, listen: %q, gateways: [{ name: c%d, url: %q }] }\n", i, listen, 1-i, "nats://"+other)
	}
	if err := os.Mkdir(e.dir, 0o700); err != nil {
		return err
	}
	_, err := rig.WriteFile(e.dir, confName, text)
	return err
}

// awaitFar waits until this node knows the other node's current subscriptions. It makes one more
// subscription there and waits for that, which is enough because subscriptions propagate in order.
func (e *env) awaitFar(ctx context.Context) error {
	const subject = "bench.hop"
	if e.far == nil {
		return nil
	}
	far, err := e.far.connect()
	if err != nil {
		return err
	}
	if err := rig.Respond(far, subject); err != nil {
		return err
	}
	near, err := e.connect()
	if err != nil {
		return err
	}
	return rig.AwaitResponder(ctx, near, subject)
}

// cpu returns the CPU time of this server plus that of the second node, if there is one.
func (e *env) cpu() (time.Duration, error) {
	u, err := e.proc.Usage()
	if err != nil || e.far == nil {
		return u.CPU, err
	}
	far, err := e.far.cpu()
	return u.CPU + far, err
}
