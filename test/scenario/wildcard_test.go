package scenario_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

// export does what `hub edges set --export TEXT --reduce RULE` does.
func (p *guardedPlant) export(text, rule string) {
	x, err := invite.ParseExport(text)
	p.Must("parse "+text, err)
	p.Must("export "+text, p.hub.Set("plant", registry.Edit{Entries: registry.Rights{Plan: plan.Plan{Exports: []plan.Export{x}}}, Reduce: &rule}))
	time.Sleep(10 * time.Second) // the plan arrives
}

// publishTopics waits for the acknowledgement of a message on each topic.
func (p *guardedPlant) publishTopics(topics ...string) {
	conn, err := p.edge.Dial(1883)
	p.Must("dial", err)
	device := mqtttest.Dial(p.T, conn, packet.V311, mqtttest.Connect{ClientID: "device", Resume: true})
	for _, topic := range topics {
		device.Publish(mqtttest.Message{Topic: topic, QoS: 1, Retain: true, Payload: "1"})
	}
	device.Disconnect()
}

func (p *guardedPlant) wantSubjects(stream, want string) {
	p.T.Helper()
	var got []string
	for _, m := range p.messages(stream) {
		got = append(got, m.Subject)
	}
	if strings.Join(got, " ") != want {
		p.T.Errorf("%s has %q, want %q", stream, got, want)
	}
}

func TestExportOfAllTopics(t *testing.T) {
	rights := plantExport("PLANT", "")
	rights.Live, rights.Imports = []plan.Live{{Down: "cmd.>"}}, []plan.Import{{Stream: "KV_PRICES"}}
	rights.Extra.Publish.Allow = []string{"$KV.PRICES.>"}
	runGuardedPlant(t, `mqtt { host: 0.0.0.0, port: 1883 }, link { deny: "$KV.OWN.>" }`, rights, func(p *guardedPlant) {
		_, err := p.office.CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES"})
		p.Must("create the hub's bucket", err)
		p.awaitDelivery()
		_, err = p.office.AddConsumer("PLANT", &nats.ConsumerConfig{Durable: "reader", AckPolicy: nats.AckExplicitPolicy})
		p.Must("add a reader", err)
		p.export("topic #=ALL", "")
		p.export("topic oven/#=OVEN", "")
		p.export("topic oven/#=OVEN", "changes")
		p.publishTopics("shelly/events/rpc", "plant/a", "oven/a", "oven/a", "_private/a", "$own/a", "oven")

		own, err := p.sensor.CreateKeyValue(&nats.KeyValueConfig{Bucket: "OWN"})
		p.Must("create a bucket", err)
		_, err = own.PutString("key", "secret")
		p.Must("write to it", err)
		_, err = p.sensor.Publish("$KV.PRICES.tea", []byte("2"))
		p.Must("write to the import", err)
		here, office := p.Connect(p.edge), p.Connect(p.hub)
		commands, _ := here.SubscribeSync("cmd.open")
		copies, _ := here.SubscribeSync("copies")
		_, err = p.sensor.AddConsumer("RAW_OVEN", &nats.ConsumerConfig{DeliverSubject: "copies"})
		p.Must("read the rule's readings", err)
		_, err = p.sensor.SubscribeSync("", nats.BindStream("EXPORT_ALL"), nats.OrderedConsumer())
		p.Must("read the capture stream", err)
		time.Sleep(time.Second) // the hub learns of the subscription
		p.Must("send a command", office.Publish("cmd.open", nil))
		for _, sub := range []*nats.Subscription{commands, copies} {
			_, err = sub.NextMsg(time.Second)
			p.Must("receive "+sub.Subject, err)
		}
		if p.edge.Node().Broker.Account().HasInterest("_INBOX.gone") || p.hub.Node().Broker.Account().HasInterest("cmd.unheard") {
			p.T.Error("the export counts as a subscriber of what it skips")
		}
		_, err = p.sensor.AddStream(&nats.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.>"}})
		wantError(p.T, err, "an export of their own")

		cutPower(p.edge)
		p.publishTopics("after", "_private/a")
		wantAlarms(p.Site, "", p.edge, p.hub)
		p.wantSubjects("ALL", "shelly.events.rpc oven after")
		p.wantSubjects("PLANT", "plant.a")
		p.wantSubjects("OVEN", "oven.a")
	})
}

func TestWhatStopsALeadingWildcard(t *testing.T) {
	runGuardedPlant(t, `mqtt { host: 0.0.0.0, port: 1883 }, link { deny: "hr.pay" }`, plantExport("PLANT", ""), func(p *guardedPlant) {
		p.export("topic #=ALL", "")
		p.publishTopics("hr/pay")
		p.await("the refusal", func(e fleet.Edge, _ fleet.Ledger) bool { return strings.Contains(fmt.Sprint(e.Plan.Refused), ">=ALL") })

		_, err := p.sensor.AddStream(&nats.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.>"}})
		p.Must("create a stream", err)
		p.export("topic +/events/rpc=ALL", "changes")
		p.Await("the alarm", func() error {
			if st, err := p.edge.Status(); err != nil || !strings.Contains(fmt.Sprint(st.Troubles()), "an export of their own") {
				return fmt.Errorf("%v, %v", st.Troubles(), err)
			}
			return nil
		})
		p.export("jobs.>=JOBS", "")
		p.publishTopics("shelly/events/rpc", "shelly/events/rpc", "jobs/events/rpc", "plant/events/rpc")
		p.awaitDelivery()
		p.wantSubjects("ALL", "shelly.events.rpc")
		p.wantSubjects("JOBS", "jobs.events.rpc")
		p.wantSubjects("PLANT", "plant.events.rpc")
	})
}

func TestEditsOfLeadingWildcardsDeliverEachMessageOnce(t *testing.T) {
	const all = `{subjects: ">", except: "ack.*", to: B}`
	streams := []string{"A", "B", "C", "D"}
	for _, patience := range []time.Duration{syncTime + sensorPause, time.Hour} {
		runGuardedPlant(t, "exports: ["+exceptEdits[0].exports+"]", registry.Rights{Streams: streams}, func(p *guardedPlant) {
			s, killed := &sensors{guardedPlant: p, acks: map[string]int{}}, false
			for _, to := range []exceptEdit{
				{all, "BBBB", "BBBB"},
				{all + `, {subjects: "plant.vib.>", to: C, reduce: changes}`, "BCCB", "BCCB"},
				{all, "BBBB", "BBBB"},
				{`{subjects: "*.*.x", to: D, reduce: changes}, {subjects: ["plant.vib.>", plant.temp], to: A}`, "AAAD", "AAAD"},
			} {
				killed = s.edit(to, patience, p.edge.PowerCut) || killed
			}
			s.check(streams, killed)
		})
	}
}

func TestLeadingWildcardInheritsNoInternalBacklog(t *testing.T) {
	const mqtt = "mqtt { host: 0.0.0.0, port: 1883 }\n"
	runGuardedPlant(t, mqtt+`exports: [{ subjects: [a, _b, "$c"], to: A }]`, registry.Rights{Streams: []string{"A", "B"}}, func(p *guardedPlant) {
		p.Cut(p.edge, p.hub)
		p.publishTopics("a", "_b", "$c")
		p.edge.Configure(mqtt+`exports: [{ subjects: [">", "$c"], to: B }]`, "")
		p.Must("reload", p.edge.Reload())
		p.publishTopics("a", "_b", "$c")
		p.Net.Heal()
		time.Sleep(2 * time.Minute) // the link returns
		p.wantSubjects("B", "a $c a $c")
	})
}
