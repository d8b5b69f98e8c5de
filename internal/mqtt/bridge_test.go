package mqtt_test

import (
	"testing"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
)

const bridgeState = "$SYS/broker/connection/host.up/state"

func TestBridgeGetsNoEchoAndReportsItsState(t *testing.T) {
	for _, persistent := range []bool{false, true} {
		inWorld(t, func(w *world) {
			w.v = packet.V311
			will := &mqtttest.Message{Topic: bridgeState, Payload: "0", QoS: 1, Retain: true}
			bridge := w.subscribe(w.dial(mqtttest.Connect{ClientID: "b", Bridge: true, Resume: persistent, Will: will}, false), "line/#", 1)
			bridge.Publish(mqtttest.Message{Topic: bridgeState, Payload: "1", QoS: 1, Retain: true})
			for qos := range uint8(2) {
				bridge.Publish(mqtttest.Message{Topic: "line/own", QoS: qos})
			}
			m := mqtttest.Message{Topic: "line/other", QoS: 1, Retain: true, Payload: "x"}
			w.publish(m)
			w.receives(bridge, m)

			watcher := w.subscriber("$SYS/broker/connection/#", 0)
			w.receives(watcher, mqtttest.Message{Topic: bridgeState, Payload: "1", Retain: true})
			drop(bridge)
			time.Sleep(10 * time.Second)
			w.receives(watcher, mqtttest.Message{Topic: bridgeState, Payload: "0"})
		})
	}
}

func TestBridgeGetsNoEchoOfItsWill(t *testing.T) {
	inWorld(t, func(w *world) {
		w.v = packet.V311
		will := mqtttest.Message{Topic: "line/state", Payload: "0", QoS: 1}
		watcher := w.subscriber("line/#", 1)
		drop(w.subscribe(w.dial(mqtttest.Connect{ClientID: "b", Bridge: true, Resume: true, Will: &will}, false), "line/#", 1))
		w.receives(watcher, will)
		w.receives(w.dial(mqtttest.Connect{ClientID: "b", Bridge: true, Resume: true}, true))
	})
}

func TestBridgeStateOpensNothingElse(t *testing.T) {
	inWorld(t, func(w *world) {
		c := w.client()
		for _, topic := range []string{"$SYS/broker/version", "$SYS/broker/connection/a", "$SYS/broker/connection/a/b/state", "$SYS/REQ/SERVER/PING"} {
			w.equal("PUBACK for "+topic, c.Publish(mqtttest.Message{Topic: topic, QoS: 1}), packet.NotAuthorized)
			w.equal("CONNACK for "+topic, w.open().Connect(mqtttest.Connect{Will: &mqtttest.Message{Topic: topic}}).Reason, packet.NotAuthorized)
		}

		w.node.more = []broker.User{{Name: "u", Password: "p", Permissions: &broker.Permissions{Publish: broker.SubjectPermission{Allow: []string{"line.>"}}}}}
		w.node.check(w.node.broker.Reload(w.node.options()))
		drop(w.dial(mqtttest.Connect{Username: "u", Password: "p", Will: &mqtttest.Message{Topic: bridgeState, Payload: "0", Retain: true}}, false))
		w.receives(w.subscriber("$SYS/broker/connection/#", 0))
	})
}
