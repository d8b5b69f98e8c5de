package scenario_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

// An MQTT 3 device gets no acknowledgement for a message that its stream lacks.
func TestOldDeviceKeepsWhatIsNotStored(t *testing.T) {
	const settings = `mqtt { port: 1883 }, no_auth_user: office, authorization { users: [
		{ user: office, password: p }
		{ user: dairy, password: p, permissions { publish { allow: "topic fridge/%s/#", deny: "topic fridge/+/debug" } } }] }`
	scenario.Run(t, 1, func(s *scenario.Site) {
		edge := s.Edge(fmt.Sprintf(settings, "dairy"), "shop")
		js, err := s.Connect(edge).JetStream()
		s.Must("use JetStream", err)
		cfg := nats.StreamConfig{Name: "FRIDGES", Subjects: []string{"fridge.>"}, MaxMsgSize: 200}
		_, err = js.AddStream(&cfg)
		s.Must("create the stream", err)
		send := func(topic, payload string) *mqtttest.Client {
			conn, err := edge.Dial(1883)
			s.Must("dial", err)
			c := mqtttest.Dial(s.T, conn, packet.V311, mqtttest.Connect{ClientID: "fridge", Username: "dairy", Password: "p"})
			c.Send(mqtttest.Message{Topic: topic, Payload: payload, QoS: 1, ID: 1}.Encode(packet.V311))
			return c
		}
		has := func(code health.Code) bool { return edge.Node().Status().Conditions.Failing().Has(code) }

		for _, dropped := range []string{"status/dairy", "fridge/dairy/debug"} {
			send(dropped, "x").Answer(packet.Puback, 1)
		}
		send("fridge/meat/temp", "4").Quiet(4 * time.Second)
		if !has(health.MQTTStalled) {
			s.T.Error("the denied device is not reported")
		}
		edge.Configure(fmt.Sprintf(settings, "+"), "")
		s.Must("reload", edge.Reload())
		send("fridge/meat/temp", "4").Answer(packet.Puback, 1)

		large := send("fridge/meat/log", strings.Repeat("x", 300))
		large.Quiet(20 * time.Second)
		if !has(health.MQTTHeld) {
			s.T.Error("the large message is not reported")
		}
		cfg.MaxMsgSize = -1
		_, err = js.UpdateStream(&cfg)
		s.Must("raise the limit", err)
		large.Answer(packet.Puback, 1)
		if info, err := js.StreamInfo("FRIDGES"); err != nil || info.State.Msgs != 2 {
			s.T.Errorf("the stream has %+v, %v", info, err)
		}
	})
}
