package mqtt

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/mqtttest"
)

func TestHeadersThatNATSClientsSee(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		heard, c := r.listen(">"), r.dial(packet.V5, mqtttest.Connect{})
		c.Publish(mqtttest.Message{Topic: "Living Room/lamp", Payload: "on"})
		equal(t, "at QoS 0", heard()[0], natsMsg{subject: "Living/20Room.lamp", data: "on"})

		props := slices.Concat(
			mqtttest.Int(packet.PayloadFormat, 1), mqtttest.Int(packet.MessageExpiry, 60), mqtttest.Text(packet.ContentType, "text/plain; charset=utf-8"),
			mqtttest.Text(packet.ResponseTopic, "re/1"), mqtttest.Text(packet.CorrelationData, "\x00%"),
			mqtttest.User("unit", "°C", "nats-msg-id", "1", "k", "v\r\nNats-Rollup: all"))
		c.Publish(mqtttest.Message{Topic: "a", QoS: 1, Properties: props})
		equal(t, "with properties", heard()[0], natsMsg{subject: "a", reply: "re.1", header: string(wire.AppendHeader(nil,
			"Nmqtt-Pub", "1", "Nmqtt-Format", "1", "Nmqtt-Expiry", "60", "Nmqtt-Content-Type", "text/plain; charset=utf-8",
			"Nmqtt-Response", "re/1", "Nmqtt-Correlation", "%00%25",
			"unit", "°C", "Nmqtt-Prop", "nats-msg-id=1", "Nmqtt-Prop", "k=v%0D%0ANats-Rollup: all"))})

		c.Publish(mqtttest.Message{Topic: "a", Properties: mqtttest.User("Status", "ok", "status", "ok", "KV-Operation", "DEL", "Petiole-Edge", "a")})
		equal(t, "with reserved names", heard()[0].header, string(wire.AppendHeader(nil,
			"Nmqtt-Prop", "Status=ok", "status", "ok", "Nmqtt-Prop", "KV-Operation=DEL", "Nmqtt-Prop", "Petiole-Edge=a")))
	})
}

// The manual names these sizes, because they count towards max_payload.
func TestSizeOfFlags(t *testing.T) {
	for want, p := range map[int]packet.Packet{26: {QoS: 1}, 29: {Retain: true}, 43: {QoS: 2, Retain: true}} {
		equal(t, "the size of the header", len(appendHeader(nil, &p, "")), want)
	}
}

func TestPropertiesSurviveAsHeaders(t *testing.T) {
	word := rapid.SampledFrom([]string{"a", "Nats-", "nMqtt-", "Pub", " ", "\t", "\r\n", ":", "=", "%", "%41", "+", "é", "\u00a0"})
	text := rapid.Custom(func(t *rapid.T) (s string) {
		for _, w := range rapid.SliceOfN(word, 0, 4).Draw(t, "words") {
			s += w
		}
		return s
	})
	rapid.Check(t, func(t *rapid.T) {
		props := slices.Concat(
			mqtttest.Text(packet.ContentType, text.Draw(t, "type")),
			mqtttest.Text(packet.CorrelationData, string(rapid.SliceOfN(rapid.Byte(), 0, 4).Draw(t, "correlation"))))
		for range 4 {
			props = append(props, mqtttest.User(text.Draw(t, "name"), text.Draw(t, "value"))...)
		}
		header := appendHeader(nil, &packet.Packet{Properties: props}, "")
		for key := range wire.Headers(header) {
			if wire.HasPrefixFold(key, "Nats-") {
				t.Fatalf("a property became the header %s", key)
			}
		}
		var m message
		if m.read([]byte("a"), nil, header); !slices.Equal(m.props, props) || m.qos != 0 {
			t.Fatalf("the properties %q became %q in the header %q", props, m.props, header)
		}
	})
}

// The test client checks the form of each packet.
// MQTT cannot carry Latin-1, and mosquitto ends a connection for a control character.
func TestEveryIDCrosses(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		c := r.dial(packet.V5, mqtttest.Connect{})
		c.Subscribe("#", 0)
		for id, want := range map[string]string{"Süd-1": "Süd-1", "S\xfcd-1": `S\xfcd-1`, "till\t1": `till\t1`} {
			r.broker.Account().Publish("a", "", wire.AppendHeader(nil, "Nats-Msg-Id", id), nil)
			equal(t, "properties", string(c.Receive().Properties), string(mqtttest.User("Nats-Msg-Id", want)))
		}
	})
}

func TestHeadersOfNATSClientsGiveValidPackets(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		c := r.dial(packet.V5, mqtttest.Connect{})
		c.Subscribe("#", 2)
		acc := r.broker.Account()
		acc.Publish("no.top+ic", "", nil, nil)
		acc.Publish("$hidden", "", nil, nil)
		acc.Publish("a", "_INBOX.1", wire.AppendHeader(nil,
			"Nmqtt-Pub", "1", "Nmqtt-Pub", "2", "Nmqtt-Format", "1", "Nmqtt-Format", "1", "Nmqtt-Expiry", "-1", "Nmqtt-Content-Type", "%ff",
			"Nmqtt-Response", "a/#", "Nmqtt-Prop", "%00=x", "Nmqtt-New", "x", "bad", "\xff", "good", "yes"), nil)
		m := c.Receive()
		want := slices.Concat(mqtttest.Int(packet.PayloadFormat, 1), mqtttest.User("good", "yes"), mqtttest.Text(packet.ResponseTopic, "_INBOX/1"))
		equal(t, "properties", string(m.Properties), string(want))
		equal(t, "QoS", m.QoS, 1)
		equal(t, "messages without a topic", r.Stats().Dropped[DropNoTopic], 1)

		acc.Publish("a", "$JS.ACK.S.C.1.1.1.1.0", nil, nil)
		equal(t, "properties for a reserved reply subject", len(c.Receive().Properties), 0)
	})
}
