package scenario_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

const tills = `
	mqtt { host: 0.0.0.0, port: 1883 }
	authorization { users: [{ user: till3, password: p }, { user: till4, password: p }, { user: guest, password: p }] }
	no_auth_user: guest
`

func TestSendersReachTheHubOnlyInExports(t *testing.T) {
	rights := registry.Rights{Live: []plan.Live{{Up: "alarm.>"}}, Exports: []plan.Export{
		{Subjects: []string{"plant.>"}, To: "PLANT"},
		{Subjects: []string{"door.>"}, To: "CHANGES", Reduce: "changes"},
		{Subjects: []string{"oven.>"}, To: "SUMS", Reduce: "every=1m"},
	}}
	runGuardedPlant(t, tills, rights, func(p *guardedPlant) {
		p.hub.Configure(`sender_headers: true, deliver: [{ stream: PLANT, subjects: "plant.>" }]`, "")
		p.edge.Configure(tills+"sender_headers: true", "")
		p.Must("reload the hub", p.hub.Reload())
		p.Must("reload the edge", p.edge.Reload())
		office, till := p.Connect(p.hub), p.Connect(p.edge, nats.UserInfo("till3", "p"), nats.Name("front"))
		delivered, _ := office.SubscribeSync("plant.>")
		live, _ := office.SubscribeSync("alarm.>")
		p.awaitDelivery()
		for _, subject := range []string{"plant.a", "door.a", "oven.a", "alarm.a"} {
			p.Must("publish", till.PublishMsg(&nats.Msg{Subject: subject, Data: []byte("1"), Header: nats.Header{"Nats-Sender-User": {"boss"}}}))
		}
		time.Sleep(3 * time.Minute) // the window closes
		const named, unnamed = "[till3] [front]", "[] []"
		check := func(what string, h nats.Header, want string) {
			if fmt.Sprint(h["Nats-Sender-User"], h["Nats-Sender-Client"]) != want {
				p.T.Errorf("%s has %v, want %s", what, h, want)
			}
		}
		for stream, want := range map[string]string{"PLANT": named, "CHANGES": named, "SUMS": unnamed} {
			check(stream, p.messages(stream)[0].Header, want)
		}
		for sub, want := range map[*nats.Subscription]string{delivered: named, live: unnamed} {
			m, err := sub.NextMsg(time.Second)
			p.Must("receive "+sub.Subject, err)
			check(sub.Subject, m.Header, want)
		}
	})
}

func TestReconnectingFlooderStaysWithinItsLimit(t *testing.T) {
	const rate, cost = 200, 2000
	runGuardedPlant(t, tills, plantExport("PLANT", ""), func(p *guardedPlant) {
		p.edge.Configure(tills+`publish_limits { default: "20KB/s", users { till3: "200B/s" } }`, "")
		p.Must("reload", p.edge.Reload())
		other, err := p.Connect(p.edge, nats.UserInfo("till4", "p")).JetStream(nats.MaxWait(time.Second))
		p.Must("connect", err)
		began, id := time.Now(), uint16(0)
		const rounds = 12
		for round := range rounds {
			conn, err := p.edge.Dial(1883)
			p.Must("dial", err)
			flooder := mqtttest.Dial(p.T, conn, packet.V311, mqtttest.Connect{ClientID: "front", Username: "till3", Password: "p", Resume: true})
			for range 12 {
				id++
				flooder.Send(mqtttest.Message{Topic: "plant/f", QoS: uint8(round % 3), ID: id, Payload: strings.Repeat("x", cost-64-len("plant/f"))}.Encode(packet.V311))
			}
			_, err = other.Publish("plant.other", nil)
			p.Must("publish beside the flood", err)
			if round < 9 {
				wantAlarms(p.Site, "", p.edge)
			} else {
				time.Sleep(30 * time.Second)
			}
		}
		wantAlarms(p.Site, "sender_throttled", p.edge, p.hub)
		st, err := p.edge.Status()
		p.Must("status", err)
		if s := st.Senders[0]; s.User != "till3" || s.Client != "front" || s.Paused < 50*time.Second || !strings.Contains(st.Conditions[0].Text, `user "till3"`) {
			p.T.Errorf("the status has %+v and %v", st.Senders, st.Conditions)
		}
		allowed := int((time.Since(began) + time.Minute).Seconds()) * rate / cost
		if flood := len(p.messages("PLANT")) - rounds; flood > allowed || flood < allowed-1 {
			p.T.Errorf("the hub has %d messages of the flood, want %d", flood, allowed)
		}
		time.Sleep(2 * time.Minute) // the flood ends
		wantAlarms(p.Site, "", p.edge, p.hub)
	})
}
