package storage

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

// A QoS 2 message goes from one persistent session to another. The node ends after each packet in
// turn, by a kill and by a power cut.
func TestMQTTCrashBetweenAnyTwoPackets(t *testing.T) {
	withMQTT(t, 1, func(n *mqttNode) {
		from := &device{id: "a", version: packet.V5} // its session stays persistent after a clean start
		to := &device{id: "b", version: packet.V311, filter: "p/#", holds: map[uint16]bool{}}
		f := &factory{mqttNode: n, rng: rand.New(rand.NewPCG(1, 1)), qos: map[string]uint8{}, devices: []*device{from, to}}
		n.dial(lasting(to.id, 1e6), false).Subscribe(to.filter, 2)
		f.finish()
		defer func() { close(from.out); close(to.out) }()

		const packets = 4 // the clients get PUBREC and PUBCOMP, and PUBLISH and PUBREL
		for _, power := range []bool{false, true} {
			for read := range packets + 1 {
				s := &sending{Topic: "p/a", Payload: fmt.Sprint("a", len(f.qos)), QoS: 2, ID: 1}
				f.qos[s.Payload], from.sending = 2, append(from.sending, s)
				from.out <- s.Encode(from.version)
				for i := range read {
					time.Sleep(time.Second)
					n.equal("a packet has arrived", f.read(f.devices[i%2]), true)
				}
				synctest.Wait()
				n.crash(power)
				n.start()
				f.finish()
			}
		}
		n.equal("the stream", n.captured(), "a0a1a2a3a4a5a6a7a8a9")
		f.expect("the subscriber", "", to.got, true)
	})
}

// Flash wears and is slow, so each exchange has a limit on its syncs.
func TestMQTTSyncs(t *testing.T) {
	withMQTT(t, 1, func(n *mqttNode) {
		pub, sub := n.dial(lasting("pub", 1e6), false), n.dial(lasting("sub", 1e6), false)
		sub.Subscribe("p/queued", 2)
		publish := func(m mqtttest.Message) func() {
			return func() { n.equal("the reason", pub.Publish(m), packet.Success) }
		}
		deliver := func(qos uint8) func() {
			return func() { publish(mqtttest.Message{Topic: "p/queued", QoS: qos})(); sub.Receive() }
		}
		state := mqtttest.Message{Topic: "state", Payload: "on", QoS: 1, Retain: true}
		publish(state)()
		for _, c := range []struct {
			what string
			most uint64
			work func()
		}{
			{"a short connection with a will", 0, func() {
				c := n.dial(mqtttest.Connect{Will: &mqtttest.Message{Topic: "gone"}}, false)
				c.Subscribe("other", 1)
				c.Disconnect()
			}},
			{"an unchanged subscription", 0, func() { sub.Subscribe("p/queued", 2) }},
			{"an unchanged retained message", 0, publish(state)},
			{"QoS 1 that no stream captures", 0, publish(mqtttest.Message{Topic: "other", QoS: 1})},
			{"QoS 1 into a stream", 1, publish(mqtttest.Message{Topic: "p/a", QoS: 1})},
			{"QoS 1 into a stream, retained", 1, publish(mqtttest.Message{Topic: "p/a", Payload: "on", QoS: 1, Retain: true})},
			{"QoS 2 into a stream", 3, publish(mqtttest.Message{Topic: "p/a", QoS: 2})},
			{"QoS 1 into a stream and to a session", 1 + 1, deliver(1)},
			{"QoS 2 into a stream and to a session", 3 + 2, deliver(2)},
		} {
			time.Sleep(10 * time.Second)
			before := n.e.Stats().WAL.Syncs
			c.work()
			time.Sleep(10 * time.Second) // lazy records count too
			syncs := n.e.Stats().WAL.Syncs - before
			if t.Logf("%s: %d", c.what, syncs); syncs > c.most {
				t.Errorf("%s takes %d syncs, want at most %d", c.what, syncs, c.most)
			}
		}
	})
}
