package live

import (
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

// A client ID is unique only at one end of the link.
func TestBridgeHearsItsNamesakeBeyondTheLink(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.mqtt = true
		hub := r.single()
		e := r.edge("s1", plan.Live{Up: "t.>", Prefix: "s1"})
		connect := mqtttest.Connect{ClientID: "bridge", Bridge: true, Resume: true, Will: &mqtttest.Message{Topic: "t/state", Payload: "gone", QoS: 1}}
		here, there := r.dial(e.broker, packet.V311, connect), r.dial(hub.broker, packet.V311, connect)
		here.Subscribe("t/#", 1)
		there.Subscribe("s1/t/#", 1)
		settle()
		here.Publish(mqtttest.Message{Topic: "t/1", Payload: "up", QoS: 1})
		r.equal("what the other bridge gets", there.Receive().Payload, "up")
		here.Quiet(time.Second)
		here.Send(mqtttest.Raw(0)) // an invalid packet ends the connection
		r.equal("the will that it gets", there.Receive().Payload, "gone")
	})
}
