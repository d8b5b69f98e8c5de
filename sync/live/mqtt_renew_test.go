package live

import (
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

func TestRepeatedRetainedValueIsANewPublication(t *testing.T) {
	for _, entries := range [][]plan.Live{{{Up: "t.>"}, {Up: "off.>", NoRetain: true}}, {{Down: "t.>"}, {Down: "off.>", NoRetain: true}}} {
		t.Run(entries[0].Direction(), func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				r.mqtt = true
				r.rights.Store(permit("t.> off.>", "t.> off.>"))
				hub := r.single()
				e := r.edge("s1", entries...)
				from, to := e.broker, hub.broker
				if !entries[0].IsUp() {
					from, to = to, from
				}
				sender, receiver := r.dial(from, packet.V5, mqtttest.Connect{}), r.dial(to, packet.V5, mqtttest.Connect{})
				lease := func(topic string, seconds uint32) {
					sender.Publish(mqtttest.Message{Topic: topic, Payload: "1", QoS: 1, Retain: true, Properties: mqtttest.Int(packet.MessageExpiry, seconds)})
				}
				lease("t/longer", 20)
				lease("t/lasting", 20)
				retain(sender, "t/shorter=1", "t/alarm=1")
				time.Sleep(5 * time.Second)
				lease("t/longer", 3600)
				lease("t/shorter", 5)
				retain(sender, "t/lasting=1")
				retain(receiver, "t/alarm=")
				time.Sleep(30 * time.Second)
				r.equal("after new expiries", r.state(to, "#"), "t/lasting=1 t/longer=1")

				r.outage(e, func() { retain(sender, "t/alarm=1") })
				r.equal("after a repeat in an outage", r.state(to, "t/alarm"), "t/alarm=1")

				receiver.Subscribe("off/#", 1)
				time.Sleep(time.Second)
				retain(sender, "off/a=1")
				r.equal("live, with no_retain", heard(receiver), "off/a=1")
				r.equal("retained, with no_retain", r.state(to, "off/#"), "")
			})
		})
	}
}

func TestClearingLeavesTheValueOfAnotherPrefix(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.mqtt = true
		r.rights.Store(permit("", "s1.> s2.>"))
		hub := r.single()
		e := r.edge("s1", plan.Live{Down: "t.>", Prefix: "s1"}, plan.Live{Down: "t.>", Prefix: "s2"})
		office := r.dial(hub.broker, packet.V5, mqtttest.Connect{})
		for _, step := range [][2]string{{"s2/t/a=2", "t/a=2"}, {"s1/t/a=1", "t/a=1"}, {"s1/t/a=", "t/a=2"}, {"s2/t/a=", ""}} {
			retain(office, step[0])
			r.equal("after "+step[0], r.state(e.broker, "#"), step[1])
		}
	})
}
