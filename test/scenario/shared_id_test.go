package scenario_test

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/node/ops/admin"
	"petiole/test/scenario"
)

// The devices reach the nodes in turn, as through a load balancer.
func TestSharedClientIDIsReported(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			hubs := s.Hubs("mqtt { host: 0.0.0.0, port: 1883 }", nodes...)
			var hub *scenario.Machine
			var old, next string
			takeTurns := func(pause time.Duration) {
				for i := range 10 {
					time.Sleep(pause)
					hub = hubs[i%len(hubs)]
					conn, err := hub.Dial(1883)
					s.Must("dial", err)
					mqtttest.Dial(s.T, conn, packet.V5, mqtttest.Connect{ClientID: "plc"})
					old, next = next, conn.LocalAddr().String()
				}
			}
			report := func() *admin.MQTTRefusal {
				st, err := hub.Status()
				s.Must("status", err)
				return st.MQTT.SharedID
			}
			if takeTurns(20 * time.Second); report() != nil {
				t.Errorf("one device on a bad line gives %+v", report())
			}
			takeTurns(time.Second)
			if r := report(); r == nil || r.ClientID != "plc" || !strings.Contains(r.Reason, old+" and "+next) {
				t.Errorf("the devices at %s and %s give %+v", old, next, r)
			}
			if time.Sleep(5 * time.Minute); report() != nil {
				t.Error("the report outlasts its cause")
			}
		})
	}
}
