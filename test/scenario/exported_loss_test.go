package scenario_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

const servesMQTT = "mqtt { host: 0.0.0.0, port: 1883 }"

func mqttClientOf(s *scenario.Site, m *scenario.Machine, c mqtttest.Connect) *mqtttest.Client {
	conn, err := m.Dial(1883)
	s.Must("dial", err)
	return mqtttest.Dial(s.T, conn, packet.V311, c)
}

// An export reaches no subscriber. That is a loss only for those that expect to get what an outage delays.
func TestExportDoesNotHideWhatASessionMisses(t *testing.T) {
	for name, c := range map[string]struct {
		filter                   string
		persistent, away, retain bool
		lost                     uint64
	}{
		"connected session": {filter: "plant/#", persistent: true, lost: 20},
		"absent session":    {filter: "plant/#", persistent: true, away: true, lost: 20},
		"shared session":    {filter: "$share/g/plant/#", persistent: true, lost: 20},
		"other subjects":    {filter: "plant/m2", persistent: true},
		"retained values":   {filter: "plant/#", persistent: true, retain: true},
		"clean session":     {filter: "plant/#"},
	} {
		t.Run(name, func(t *testing.T) {
			scenario.Run(t, 1, func(s *scenario.Site) {
				hub, edge, rights := s.Hubs(servesMQTT, "hub")[0], s.Edge(servesMQTT, "plant"), plantExport("TEMPS", "")
				rights.Live = []plan.Live{{Up: "plant.>"}}
				token, err := hub.Invite("plant", rights)
				s.Must("invite", err)
				s.Must("join", edge.Join(token))
				_, err = s.Connect(hub).SubscribeSync("plant.>")
				s.Must("subscribe", err)
				reader, sensor := mqttClientOf(s, hub, mqtttest.Connect{ClientID: "reader", Resume: c.persistent}), mqttClientOf(s, edge, mqtttest.Connect{})
				if reader.Subscribe(c.filter, 1); c.away {
					reader.Disconnect()
				}
				time.Sleep(20 * time.Second)
				s.Cut(edge, hub)
				for i := range 20 { // the first ones are on the link when it breaks
					sensor.Publish(mqtttest.Message{Topic: "plant/m1", Payload: fmt.Sprint(i), QoS: 1, Retain: c.retain})
					time.Sleep(time.Second)
				}
				time.Sleep(2 * time.Minute)
				s.Net.Heal()
				time.Sleep(time.Minute)
				if l := edge.Node().MQTTLoss(); (l != nil) != (c.lost > 0) || l != nil && (l.Msgs != c.lost || !strings.Contains(l.Advice(time.Now()), "`deliver`")) {
					t.Errorf("the loss is %+v, want %d", l, c.lost)
				}
				if c.retain && reader.Receive().Payload != "19" {
					t.Error("the session lacks the current value")
				}
			})
		})
	}
}
