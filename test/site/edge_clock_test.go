package site_test

import (
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/mqtttest"
	"petiole/internal/mqtt/packet"
)

func TestMessagesCarryTheClockWhileTheirTimeIsStuck(t *testing.T) {
	runGuardedPlant(t, "mqtt { port: 1883 }", plantExport("SALES", ""), func(p *guardedPlant) {
		p.edge.Clock = 10 * time.Minute
		p.reboot(0)
		p.measure(1, "ahead", time.Minute)
		p.edge.Clock = 0
		p.reboot(0)
		sold := time.Now()
		p.measure(1, "stuck", 0)
		conn, err := p.edge.Dial(1883)
		p.Must("dial", err)
		device := mqtttest.Dial(p.T, conn, packet.V311, mqtttest.Connect{ClientID: "till"})
		device.Publish(mqtttest.Message{Topic: "plant/m1", Payload: "stuck", QoS: 1})
		device.Disconnect()
		time.Sleep(8*time.Minute + time.Second)
		p.measure(1, "within a minute", 0)
		p.awaitDelivery()
		got := p.messages("SALES")
		for _, m := range got {
			clock, err := time.Parse(time.RFC3339, m.Header.Get(api.HeaderClock))
			if stuck := string(m.Data) == "stuck"; stuck != (err == nil) || stuck && clock.Sub(sold).Abs() > time.Second {
				p.T.Errorf("%s: %v", m.Data, m.Header)
			}
		}
		if len(got) != 4 {
			p.T.Errorf("the hub has %d messages", len(got))
		}
	})
}
