package mqtt

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/broker/sender"
	"petiole/internal/testkit/mqtttest"
)

func TestMessagesAndWillsNameTheirSender(t *testing.T) {
	b := broker.Options{SenderHeaders: true, MaxPayload: 200, Users: []broker.User{{Name: "u", Password: "p"}}}
	inEachVersion(t, b, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		got, forged := r.listen("a"), packet.Properties{}.AppendUser([]byte(sender.HeaderUser), []byte("boss"))
		c := r.dial(v, mqtttest.Connect{ClientID: "press", Username: "u", Password: "p", Will: &mqtttest.Message{Topic: "a", Properties: forged}})
		for qos := range uint8(3) {
			c.Publish(mqtttest.Message{Topic: "a", QoS: qos, Properties: forged})
		}
		tooLarge := 190
		if v == packet.V5 { // it may send the Maximum Packet Size that it was told
			tooLarge = 201
		}
		c.Send(mqtttest.Message{Topic: "a", Payload: strings.Repeat("x", tooLarge)}.Encode(v))
		c.Disconnected(packet.PacketTooLarge)
		list := got()
		equal(t, "messages with the will", len(list), 4)
		for _, m := range list {
			if !strings.HasPrefix(m.header, "NATS/1.0\r\nNats-Sender-User: u\r\nNats-Sender-Client: press\r\n") || strings.Contains(m.header, "boss") {
				t.Errorf("the header is %q", m.header)
			}
		}
	})
}

func TestPauseOutlastsTheKeepAlive(t *testing.T) {
	inEachVersion(t, broker.Options{PublishLimits: sender.Limits{Default: 10}}, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		c, began := r.dial(v, mqtttest.Connect{KeepAlive: 1}), time.Now()
		for i := range 9 {
			c.Publish(mqtttest.Message{Topic: "a", QoS: uint8(i % 3), Payload: strings.Repeat("x", 100-64-1)})
		}
		c.Ping()
		equal(t, "the time for 90 seconds' worth", time.Since(began).Round(time.Millisecond), 30*time.Second)
	})
}

func TestClientsWithoutAnIDAreOneSender(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		for range 5 {
			c := mqtttest.Dial(t, r.pipe(), packet.V311, mqtttest.Connect{})
			c.Publish(mqtttest.Message{Topic: "a", Payload: "12"})
			c.Ping()
			c.Disconnect()
		}
		equal(t, "the largest sender", r.broker.LargestSenders(1)[0].Figures, sender.Figures{Msgs: 5, Bytes: 10})
	})
}
