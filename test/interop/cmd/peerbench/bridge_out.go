package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

// In the cases here a bridge passes messages at QoS 1 to another broker, which is always mosquitto.
// The bridge is Petiole's or that of a second mosquitto. Only Petiole syncs the messages meanwhile.

func bridgeOutBenches() []benchCase {
	return []benchCase{
		{name: "bridge-out-300B", bridged: true, runner: runBridgeOut, run: benchBridgeOut(300)},
		{name: "bridge-out-24KiB", bridged: true, runner: runBridgeOut, run: benchBridgeOut(24 << 10)},
	}
}

// runBridgeOut is like runOnce, but runs the case on a broker with a bridge to another.
func runBridgeOut(ctx context.Context, c benchCase, peer, binary, dir string, o *options) ([]metric, error) {
	const (
		// Without this, mosquitto would hold back the packets that a full window waits for.
		noDelay = "set_tcp_nodelay true\n"
		// This is the default window of both bridges. It overrides the larger one of the other cases.
		window = "max_inflight_messages 20\n"
	)
	far, err := newBroker(peerMosquitto, o.mosquitto, dir, "far", brokerConf{mosquitto: noDelay}, o)
	if err != nil {
		return nil, err
	}
	bridge := brokerConf{
		mqttBlock: fmt.Sprintf(`bridges: [{ url: "mqtt://%s", out: "bench/#" }]`, far.mqttAddr),
		mosquitto: noDelay + window + mosquittoBridge(far),
	}
	near, err := newBroker(peer, binary, dir, "near", bridge, o)
	if err != nil {
		return nil, err
	}
	return runPair(ctx, c, near, far, [2]*env{far, near})
}

// benchBridgeOut sends messages of that size from one publisher, across the bridge, to one subscriber.
func benchBridgeOut(size int) benchFunc {
	return func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
		if err := e.awaitBridge(ctx); err != nil {
			return nil, 0, 0, fmt.Errorf("wait for the bridge: %w", err)
		}
		return benchMQTT(shape{pubs: 1, subs: 1, size: size}, 1)(ctx, e)
	}
}

// awaitBridge waits until a message has crossed the bridge. The message is retained, so it also
// crosses a bridge that connects later.
func (e *env) awaitBridge(ctx context.Context) error {
	const topic = "bench/ready"
	sub, err1 := e.far.dialMQTT(ctx, mqtttest.Connect{ClientID: "probe"})
	pub, err2 := e.dialMQTT(ctx, mqtttest.Connect{ClientID: "probe"})
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if err := sub.request(mqtttest.Subscribe(packet.V311, 1, nil, mqtttest.Filter{Filter: topic})); err != nil {
		return err
	}
	if err := pub.request(mqtttest.Message{Topic: topic, QoS: 1, ID: 1, Retain: true, Payload: "x"}.Encode(packet.V311)); err != nil {
		return err
	}
	_, err := mqtttest.Read(sub.in, packet.V311)
	return err
}
