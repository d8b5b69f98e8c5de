package mqtt_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

// arrivals returns the messages that a client gets while it acknowledges none.
func arrivals(c *mqtttest.Client) (list []mqtttest.Message) {
	for p, ok := c.Poll(time.Second); ok; p, ok = c.Poll(time.Second) {
		list = append(list, p.Message)
	}
	return list
}

func TestQoS2Window(t *testing.T) {
	const sent = 50
	for _, c := range []struct {
		name          string
		version       packet.Version
		qos           uint8
		maxAckPending int
		want          int
	}{
		{"MQTT 3", packet.V311, 2, 0, 20},
		{"QoS 1", packet.V311, 1, 0, sent},
		{"MQTT 5", packet.V5, 2, 0, sent},
		{"higher max_ack_pending", packet.V311, 2, 1024, sent},
		{"lower max_ack_pending", packet.V311, 2, 5, 5},
	} {
		for _, persistent := range []bool{false, true} {
			t.Run(fmt.Sprint(c.name, "/persistent=", persistent), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := startNode(t, mqtt.Options{MaxAckPending: c.maxAckPending})
					reader := mqtttest.Dial(t, n.pipe(), c.version, mqtttest.Connect{ClientID: "reader", Resume: persistent})
					reader.Subscribe("data", 2)
					writer := mqtttest.Dial(t, n.pipe(), packet.V311, mqtttest.Connect{ClientID: "writer"})
					for i := range sent {
						writer.Publish(mqtttest.Message{Topic: "data", Payload: fmt.Sprint(i), QoS: c.qos})
					}
					for next := 0; next < sent; {
						list := arrivals(reader)
						if want := min(c.want, sent-next); len(list) != want {
							t.Fatalf("after %d messages the client gets %d at once, want %d", next, len(list), want)
						}
						for _, m := range list {
							if m.Payload != fmt.Sprint(next) {
								t.Fatalf("message %s comes in place of %d", m.Payload, next)
							}
							reader.Acknowledge(m)
							next++
						}
					}
				})
			})
		}
	}
}

// A message that awaits PUBCOMP is unfinished too, also on the next connection.
func TestQoS2WindowAfterReconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, mqtt.Options{})
		connect := mqtttest.Connect{ClientID: "reader", Resume: true}
		reader := mqtttest.Dial(t, n.pipe(), packet.V311, connect)
		reader.Subscribe("data", 2)
		writer := mqtttest.Dial(t, n.pipe(), packet.V311, mqtttest.Connect{ClientID: "writer"})
		for range 50 {
			writer.Publish(mqtttest.Message{Topic: "data", QoS: 2})
		}
		for _, m := range arrivals(reader)[:5] {
			reader.Send(mqtttest.Ack(packet.Pubrec, m.ID, packet.Success))
			reader.Answer(packet.Pubrel, m.ID)
		}
		reader.Quiet(time.Second)
		reader.Disconnect()

		reader = mqtttest.Dial(t, n.pipe(), packet.V311, connect)
		if got := len(arrivals(reader)); got != 20 {
			t.Fatalf("the client gets %d packets, want 5 PUBREL and 15 PUBLISH", got)
		}
	})
}
