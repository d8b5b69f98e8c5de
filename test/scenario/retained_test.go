package scenario_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

// One command arrives before a power cut, and one is on the way.
func TestRetainedCommandsOutlastAPowerCut(t *testing.T) {
	for _, entry := range []plan.Live{{Up: "cmd.>"}, {Down: "cmd.>"}} {
		for _, victim := range []string{"sender", "receiver"} {
			t.Run(fmt.Sprint(entry.Direction(), "/", victim), func(t *testing.T) {
				scenario.Run(t, 1, func(s *scenario.Site) { retainedCommandsOutlast(s, entry, victim == "sender") })
			})
		}
	}
}

func retainedCommandsOutlast(s *scenario.Site, entry plan.Live, senderFails bool) {
	from, to := s.Hubs(withMQTT, "hub")[0], s.Edge(withMQTT, "gw")
	token, err := from.Invite("gw", registry.Rights{Live: []plan.Live{entry}})
	s.Must("invite", err)
	s.Must("join", to.Join(token))
	if entry.IsUp() {
		from, to = to, from
	}
	dial := func(m *scenario.Machine) *mqtttest.Client {
		return dialMQTT(s, m, mqtttest.Connect{ClientID: m.Name, Resume: true})
	}
	js, err := s.Connect(to).JetStream()
	s.Must("connect", err)
	office{js, s}.add(nats.StreamConfig{Name: "CMD", Subjects: []string{"cmd.>"}})
	operator, device := dial(from), dial(to)
	device.Subscribe("cmd/#", 1)
	device.Disconnect()
	time.Sleep(20 * time.Second)
	for _, topic := range []string{"cmd/1", "cmd/2"} {
		operator.Publish(mqtttest.Message{Topic: topic, Payload: "close", QoS: 1, Retain: true})
		time.Sleep(time.Second)
		s.Cut(from, to)
	}
	victim := to
	if senderFails {
		victim = from
	}
	victim.PowerCut()
	s.Net.Heal()
	victim.Start()
	time.Sleep(3 * time.Minute)

	var got []string
	device = dial(to)
	for p, ok := device.Poll(time.Second); ok; p, ok = device.Poll(time.Second) {
		got = append(got, p.Message.Topic)
	}
	if !slices.Equal(got, []string{"cmd/1", "cmd/2"}) {
		s.T.Errorf("the device has got %v", got)
	}
	if stream, _ := to.Node().Engine.Stream("CMD"); !senderFails && stream.State().Msgs != 2 {
		s.T.Errorf("the stream has %d commands", stream.State().Msgs)
	}
	for _, m := range []*scenario.Machine{from, to} {
		st, err := m.Status()
		s.Must("status", err)
		if st.MQTT.Loss != nil {
			s.T.Errorf("%s reports %+v", m.Name, st.MQTT.Loss)
		}
	}
}
