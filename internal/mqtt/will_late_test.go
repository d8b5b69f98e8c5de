package mqtt_test

import (
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

func retainedState(topic, payload string) mqtttest.Message {
	return mqtttest.Message{Topic: topic, Payload: payload, QoS: 1, Retain: true}
}

// restartWithWills restarts the node, and holds the wills of devices that are "online" on the topics.
func (w *world) restartWithWills(topics ...string) {
	for _, topic := range topics {
		connect, will := lasting(topic), retainedState(topic, "offline")
		will.Properties = mqtttest.Int(packet.WillDelay, 1) // so that the stop leaves it to the start
		connect.Will = &will
		w.dial(connect, false).Publish(retainedState(topic, "online"))
	}
	w.node.stop()
	w.node.holdWills = make(chan struct{})
	w.node.start()
	synctest.Wait()
}

func TestLateWillStaysCancelled(t *testing.T) {
	inWorld(t, func(w *world) {
		w.restartWithWills("back", "cleared", "gone")
		w.client().Publish(retainedState("back", "online"))
		w.client().Publish(retainedState("cleared", ""))
		time.Sleep(time.Millisecond)
		w.restartWithWills()
		close(w.node.holdWills)
		time.Sleep(5 * time.Second)
		w.receives(w.subscriber("+", 1), retainedState("back", "online"), retainedState("gone", "offline"))
	})
}

// The message is on its way to the retained messages, and no subscriber or watch has heard of it yet.
func TestLateWillLosesTheRace(t *testing.T) {
	for _, settled := range []bool{false, true} {
		inWorld(t, func(w *world) {
			w.restartWithWills("back")
			watcher := w.subscriber("back", 1)
			w.receives(watcher, retainedState("back", "online"))
			w.node.engine.Retain(w.node.broker.Account().Name(), &mqttsession.Message{Subject: "back", Data: []byte("again")}, nil)
			if settled {
				time.Sleep(time.Second)
			}
			close(w.node.holdWills)
			watcher.Quiet(5 * time.Second)
			w.receives(w.subscriber("back", 0), mqtttest.Message{Topic: "back", Payload: "again", Retain: true})
			w.equal("losses", len(w.node.takeLosses()), 0)
		})
	}
}
