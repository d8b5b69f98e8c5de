package scenario_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

func TestGroupAtBothEndsGetsAWriteOnce(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		for _, live := range [][]plan.Live{nil, {{Up: "jobs.>"}}} {
			t.Run(fmt.Sprint(nodes, live), func(t *testing.T) {
				scenario.Run(t, 1, func(s *scenario.Site) { groupGetsAWriteOnce(s, s.Hubs(servesMQTT, nodes...), live) })
			})
		}
	}
}

func groupGetsAWriteOnce(s *scenario.Site, hubs []*scenario.Machine, live []plan.Live) {
	js, err := s.Connect(hubs[0]).JetStream()
	s.Must("connect", err)
	s.Await("the stream", func() error {
		_, err := js.AddStream(&nats.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.>"}, Replicas: len(hubs)})
		return err
	})
	edge := s.Edge(servesMQTT, "shop")
	token, err := hubs[0].Invite("shop", registry.Rights{
		Imports: []plan.Import{{Stream: "JOBS"}}, Live: live, Extra: plan.Rights{Publish: plan.Permission{Allow: []string{"jobs.>"}}},
	})
	s.Must("invite", err)
	s.Must("join", edge.Join(token))

	var members []*nats.Subscription
	join := func(nc *nats.Conn, groups ...string) {
		for _, group := range groups {
			sub, err := nc.QueueSubscribeSync("jobs.>", group)
			s.Must("subscribe", err)
			members = append(members, sub)
		}
	}
	till := s.Connect(edge, nats.NoEcho())
	join(till, "with-the-publisher")
	join(s.Connect(edge), "2-ends")
	for _, m := range hubs {
		join(s.Connect(m), "2-ends", "hub-only", "with-the-publisher")
	}
	var sessions []*mqtttest.Client
	for _, m := range []*scenario.Machine{edge, hubs[0]} {
		c := mqttClientOf(s, m, mqtttest.Connect{ClientID: "worker", Resume: true})
		c.Subscribe("$share/g/jobs/#", 1)
		sessions = append(sessions, c)
	}
	time.Sleep(5 * time.Second)
	s.Must("publish", till.Publish("jobs.nats", nil))
	mqttClientOf(s, edge, mqtttest.Connect{}).Publish(mqtttest.Message{Topic: "jobs/mqtt", QoS: 1})
	time.Sleep(time.Second)

	info, err := js.StreamInfo("JOBS")
	s.Must("look at the stream", err)
	got := map[string]int{"stream": int(info.State.Msgs), "shared": 0}
	for _, sub := range members {
		n, _, _ := sub.Pending()
		got[sub.Queue] += n
	}
	for _, c := range sessions {
		for _, ok := c.Poll(time.Second); ok; _, ok = c.Poll(time.Second) {
			got["shared"]++
		}
	}
	for receiver, n := range got {
		if n != 2 {
			s.T.Errorf("%s has got %d messages of 2", receiver, n)
		}
	}
	wantAlarms(s, "", hubs[0], edge)
}
