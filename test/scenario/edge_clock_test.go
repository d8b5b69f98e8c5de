package scenario_test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

func TestMessagesCarryTheClockWhileTheirTimeIsStuck(t *testing.T) {
	runGuardedPlant(t, "mqtt { host: 0.0.0.0, port: 1883 }", plantExport("SALES", ""), func(p *guardedPlant) {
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

func TestCorrectedClockDatesLaterMessages(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, kind := range []string{"captured", "own stream", "changes"} {
		t.Run(kind, func(t *testing.T) {
			rights := plantExport("SALES", "")
			rights.Exports[0].Origin, rights.Exports[0].Keep = true, "1000d"
			if kind == "changes" {
				rights.Exports[0].Reduce = kind
			}
			runGuardedPlant(t, "", rights, func(p *guardedPlant) {
				if kind == "own stream" {
					_, err := p.sensor.AddStream(&nats.StreamConfig{Name: "POS", Subjects: []string{"plant.>"}})
					p.Must("create a stream", err)
				}
				p.awaitDelivery()
				backup, err := p.hub.Backup()
				p.Must("back up", err)
				// Neither the header of an older release nor a client's copy sets the time.
				old := []string{"1990-01-01T00:00:00Z"}
				_, err = p.sensor.PublishMsg(&nats.Msg{Subject: "plant.m1", Data: []byte("first"), Header: nats.Header{api.HeaderClock: old, api.HeaderExportTime: old}})
				p.Must("publish", err)
				for _, p.edge.Clock = range []time.Duration{-20 * year, year, 0} {
					p.reboot(0)
					p.measure(1, p.edge.Clock.String(), 5*time.Second)
				}
				p.awaitStored("SALES", 4)
				first := p.messages("SALES")
				for i, ahead := range []time.Duration{0, 0, year, 0} {
					at, _ := time.Parse(time.RFC3339, first[i].Header.Get(command.HeaderTime))
					if (time.Until(at) - ahead).Abs() > time.Hour {
						p.T.Errorf("message %s has the time %v", first[i].Data, at)
					}
				}
				p.restoreHub(backup)
				p.awaitStored("SALES", 4)
				for i, m := range p.messages("SALES") {
					if m.Header.Get(command.HeaderTime) != first[i].Header.Get(command.HeaderTime) {
						p.T.Errorf("resent with %v, first with %v", m.Header, first[i].Header)
					}
				}
			})
		})
	}
}
