package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/user"
	"strings"
	"sync/atomic"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/faults/rig"
)

// caseBridge is the case in which a backlog at QoS 1 reaches a persistent subscriber of the hub after an outage. Two
// bridged mosquittos take nats-server's place. They keep the backlog in memory, and sync nothing meanwhile.
const caseBridge = "mqtt-bridge"

// runBridge is like runOnce for that case. The clock starts at the first message, so no pause between dials counts.
func runBridge(ctx context.Context, _ benchCase, peer, binary, dir string, o *options) (_ []metric, err error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute)
	defer cancel()
	hub, edge, err := newBridge(peer, binary, dir, o)
	if err != nil {
		return nil, err
	}
	end := func() { edge.kill(); hub.kill() }
	defer end()
	defer context.AfterFunc(ctx, end)()
	const size = 128
	one := mqtttest.Message{Topic: mqttTopic, QoS: 1, Payload: strings.Repeat("x", size)}.Encode(packet.V311)
	l := &mqttLoad{qos: 1, one: one, idAt: len(one) - size - 2, got: make([]atomic.Int64, 1)}
	if err := l.storeBacklog(ctx, hub, edge, o.bridged); err != nil {
		return nil, err
	}
	sub, err := hub.startWithSession(ctx)
	if err != nil {
		return nil, err
	}
	memory := watchMemory(hub.proc)
	ended, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	l.ended = ended
	go func() { abort(l.receive(sub, &l.got[0])) }()
	l.pace(l.sent.Load())
	began := time.Now()
	l.pace(1)
	took := time.Since(began)
	err = errors.Join(memory.stop(), context.Cause(ended), edge.stop(), hub.stop())
	return []metric{rate("rate", o.bridged, took), {metricPeak, "MiB", "less", memory.most()}}, err
}

func (e *env) startWithSession(ctx context.Context) (*mqttConn, error) {
	if err := e.start(); err != nil {
		return nil, err
	}
	return e.dialMQTT(ctx, mqtttest.Connect{ClientID: "office", Resume: true})
}

// storeBacklog gives the hub its subscriber, stops it, and publishes n messages at the edge.
func (l *mqttLoad) storeBacklog(ctx context.Context, hub, edge *env, n int) error {
	sub, err := hub.startWithSession(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(sub.request(mqtttest.Subscribe(packet.V311, 1, nil, mqtttest.Filter{Filter: mqttTopic, Options: 1})), hub.stop()); err != nil {
		return err
	}
	pub, err := edge.startWithSession(ctx)
	const window = 250
	for l.sent.Store(int64(n)); n > 0 && err == nil; n -= window {
		chunk := bytes.Repeat(l.one, min(n, window))
		for i := range min(n, window) {
			chunk[i*len(l.one)+l.idAt+1] = byte(i + 1)
		}
		if _, err = pub.Write(chunk); err == nil {
			_, err = io.CopyN(io.Discard, pub.in, int64(4*min(n, window)))
		}
	}
	return err
}

// newBridge configures both ends.
func newBridge(peer, binary, dir string, o *options) (hub, edge *env, _ error) {
	l, err := newLinkEnd(peer, dir)
	if err != nil {
		return nil, nil, err
	}
	l.streams = "BENCH"
	atHub := brokerConf{petiole: l.hubConf(peer, "") + `deliver: [{ stream: BENCH, subjects: "bench.>" }]`}
	hub, err = newBroker(peer, o.hubOf(peer, binary), dir, "hub", atHub, o)
	if err != nil {
		return nil, nil, err
	}
	atEdge := brokerConf{petiole: l.uplink() + `exports: [{ subjects: "bench.>", to: BENCH }]`, mosquitto: mosquittoBridge(hub)}
	edge, err = newBroker(peer, binary, dir, "edge", atEdge, o)
	return hub, edge, err
}

// mosquittoBridge returns the lines that make mosquitto forward the benchmark's topics to another broker.
func mosquittoBridge(to *env) string {
	return fmt.Sprintf("connection hub\naddress %s\nrestart_timeout 2\ntopic bench/# out 1\n", to.mqttAddr)
}

// brokerConf holds further lines for the configuration of a broker.
type brokerConf struct {
	petiole   string
	mqttBlock string // for Petiole's block `mqtt`
	mosquitto string
}

// newBroker is newLinked for a server with an MQTT listener.
func newBroker(peer, binary, dir, name string, more brokerConf, o *options) (*env, error) {
	ports := &env{peer: peer}
	conf, err1 := ports.withMQTT(more.petiole, more.mqttBlock)
	e, err2 := newLinked(peer, binary, dir, name, conf, o)
	me, err3 := user.Current()
	err := errors.Join(err1, err2, err3)
	if err != nil {
		return nil, err
	}
	e.mqttAddr = ports.mqttAddr
	if peer == peerMosquitto {
		_, err = rig.WriteFile(e.dir, confName, fmt.Sprintf("user %s\npersistence true\npersistence_location %s/\n%s%s", me.Username, e.dir, conf, more.mosquitto))
	}
	return e, err
}
