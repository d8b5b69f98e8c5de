package deliver

import (
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

// The old computer's session goes on queuing after its device has moved. Only what the new computer does not
// answer for is left behind.
func TestSessionOfADeviceThatHasMoved(t *testing.T) {
	for name, leftBehind := range map[string]bool{"nothing else waits": false, "an earlier command waits": true, "a local message waits": true} {
		t.Run(name, func(t *testing.T) {
			eachHub(t, func(w *world) {
				w.join(commandsOf("plant"))
				w.down.subscribe("device").leave()
				if name == "an earlier command waits" {
					w.command(1)
				}
				old, next := w.edge, w.Edge(withMQTT, "spare")
				w.swap(next)
				w.edge, w.down.to = next, []*scenario.Machine{next}
				device := w.down.subscribe("device")
				time.Sleep(time.Minute)
				device.expect(w.down.send(1))
				time.Sleep(time.Minute)
				if name == "a local message waits" {
					panel := w.dial(old, mqtttest.Connect{})
					panel.Publish(mqtttest.Message{Topic: "cmd/a", Payload: "7", QoS: 1})
					panel.Disconnect()
					time.Sleep(20 * time.Second)
				}
				old.Stop()
				w.collect(true)
				time.Sleep(5 * time.Minute)
				if leftBehind {
					w.shows(w.hub, health.MQTTLeftBehind, "old computer")
				} else {
					w.well()
				}
			})
		})
	}
}
