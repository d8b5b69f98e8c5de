package scenario_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

// hear returns a function that lists the subjects which nc has got since its last call.
func (p *guardedPlant) hear(nc *nats.Conn, subject string) func() string {
	sub, err := nc.SubscribeSync(subject)
	p.Must("subscribe", err)
	time.Sleep(time.Second)
	return func() string {
		var list []string
		for m, err := sub.NextMsg(time.Second); err == nil; m, err = sub.NextMsg(time.Second) {
			list = append(list, m.Subject)
		}
		return fmt.Sprint(list)
	}
}

func TestLiveEntriesCarryNoRenamedCopy(t *testing.T) {
	const settings = `link { deny: ["hr.>", "spBv1//0.>"], account: A }
		mqtt { host: 0.0.0.0, port: 1883 }
		no_auth_user: a
		accounts {
			A {
				jetstream: enabled, users: [{user: a}], mappings { "*.pay": "alarm.pay.{{wildcard(1)}}" }
				imports: [{stream: {account: B, subject: "hr.>"}, prefix: alarm}, {service: {account: B, subject: "hr.get"}, to: "cmd.get"}]
			}
			B { users: [{user: b, password: b}], exports: [{stream: "hr.>"}, {service: "hr.get"}] }
		}`
	rights := registry.Rights{Live: []plan.Live{{Up: "alarm.>"}, {Up: "$sparkplug.>"}, {Down: "cmd.>"}}}
	runGuardedPlant(t, settings, rights, func(p *guardedPlant) {
		_, err := p.sensor.AddStream(&nats.StreamConfig{Name: "IN", Subjects: []string{"cmd.in.>"}, RePublish: &nats.RePublish{Source: "cmd.in.>", Destination: "hr.>"}})
		p.Must("add the stream", err)
		_, err = p.sensor.AddStream(&nats.StreamConfig{
			Name: "OUT", Subjects: []string{"hr.file.>"}, SubjectTransform: &nats.SubjectTransformConfig{Source: "hr.file.>", Destination: "x.>"},
			RePublish: &nats.RePublish{Source: "x.>", Destination: "alarm.file.>"},
		})
		p.Must("add the stream", err)
		office, a, b := p.Connect(p.hub), p.Connect(p.edge), p.Connect(p.edge, nats.UserInfo("b", "b"))
		up, down, other := p.hear(office, "alarm.>"), p.hear(a, "cmd.>"), p.hear(b, "hr.get")
		births := p.hear(office, "$sparkplug.>")
		conn, err := p.edge.Dial(1883)
		p.Must("dial", err)
		node := mqtttest.Dial(p.T, conn, packet.V5, mqtttest.Connect{})
		node.Publish(mqtttest.Message{Topic: "spBv1.0/lab/NBIRTH/n1", Payload: "recipe", QoS: 1})
		node.Disconnect()
		for nc, subjects := range map[*nats.Conn][]string{a: {"hr.pay", "hr.file.1", "it.pay"}, b: {"hr.sick"}, office: {"cmd.get", "cmd.in.pay", "cmd.open"}} {
			for _, s := range subjects {
				p.Must("publish", nc.Publish(s, nil))
			}
		}
		if got, want := up()+down()+other()+births(), "[alarm.pay.it][cmd.open][][]"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

func TestExportWaitsWhileItsStreamGetsRenamedCopies(t *testing.T) {
	const deny = `link { deny: "hr.>" }`
	runGuardedPlant(t, deny, plantExport("TEMPS", ""), func(p *guardedPlant) {
		stored, stream := uint64(0), "EXPORT_TEMPS"
		check := func(cause string, end func()) {
			t.Helper()
			p.Must("publish", p.Connect(p.edge).Publish("hr.pay", nil))
			p.measure(1, "20", time.Second)
			p.awaitTrouble(p.edge, cause)
			p.awaitStored("TEMPS", stored)
			p.Must("purge", p.sensor.PurgeStream(stream, &nats.StreamPurgeRequest{Subject: "plant.hr.>"}))
			end()
			stored++
			p.awaitStored("TEMPS", stored)
		}
		p.measure(1, "20", time.Second)
		stored++
		p.reconfigure(deny + `, mappings { "hr.>": "plant.hr.>" }`)
		check(`the mapping "hr.>"`, func() { p.reconfigure(deny) })

		stream = "OWN"
		update := func(cfg nats.StreamConfig) {
			_, err := p.sensor.UpdateStream(&cfg)
			p.Must("update the stream", err)
		}
		own, hr := nats.StreamConfig{Name: stream, Subjects: []string{"plant.>"}}, nats.StreamConfig{Name: "HR", Subjects: []string{"hr.>"}}
		for _, cfg := range []*nats.StreamConfig{&own, &hr} {
			_, err := p.sensor.AddStream(cfg)
			p.Must("add the stream", err)
		}
		sourcing, republishing := own, hr
		sourcing.Sources = []*nats.StreamSource{{Name: "HR", SubjectTransforms: []nats.SubjectTransformConfig{{Source: "hr.>", Destination: "plant.hr.>"}}}}
		update(sourcing)
		check("the source HR of stream OWN", func() { update(own) })
		republishing.RePublish = &nats.RePublish{Source: ">", Destination: "plant.>"}
		update(republishing)
		check("the republishing of stream HR", func() { update(hr) })
	})
}
