package scenario_test

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// With the feature flag js_ack_fc_v2, acknowledgements and flow control reach the hub's consumers from everywhere.
func TestLongAcknowledgementSubjects(t *testing.T) {
	const (
		flag     = "feature_flags { js_ack_fc_v2: true }\n"
		messages = 40 // enough bytes to need flow control
	)
	scenario.Run(t, 1, func(s *scenario.Site) {
		hubs := s.AddHubs("office", "a", "b", "c")
		for _, m := range hubs {
			m.Configure(flag+"leafnodes { host: 0.0.0.0, port: 7422 }", "domain: office")
			m.Start()
		}
		open := func(m *scenario.Machine) nats.JetStreamContext {
			js, err := s.Connect(m).JetStream(nats.Domain("office"))
			s.Must("open JetStream", err)
			return js
		}
		office := open(hubs[0])
		s.Await("create the stream", func() error {
			_, err := office.AddStream(&nats.StreamConfig{Name: "JOBS", Subjects: []string{"jobs"}})
			return err
		})
		for range messages {
			_, err := office.Publish("jobs", make([]byte, 100<<10))
			s.Must("publish", err)
		}

		shop, remote := s.Edge(flag, "shop"), s.Edge(flag+`leafnodes { remotes: [{url: "nats://a:7422"}] }`, "remote")
		token, err := hubs[0].Invite(shop.Name, registry.Rights{
			HubAPI: true,
			Extra:  plan.Rights{Publish: plan.Permission{Allow: []string{"$JS.API.>"}}},
		})
		s.Must("invite", err)
		s.Must("join", shop.Join(token))
		time.Sleep(10 * time.Second)

		// A link or a leaf node gives a delivery its own scope, as it does without the flag.
		const own, ofLink, ofLeafNode = `office\.\w{8}`, `hub\.[\w-]{12}`, `office\.\w{12}`
		for m, scope := range map[*scenario.Machine]string{hubs[0]: own, hubs[1]: own, hubs[2]: own, shop: ofLink, remote: ofLeafNode} {
			reply := regexp.MustCompile(`^\$JS\.ACK\.` + scope + `\.JOBS\.` + m.Name + `(\.\d+){5}$`)
			sub, err := open(m).SubscribeSync("jobs", nats.BindStream("JOBS"), nats.Durable(m.Name), nats.EnableFlowControl(), nats.IdleHeartbeat(time.Second))
			s.Must("subscribe at "+m.Name, err)
			for i := range messages {
				msg, err := sub.NextMsg(time.Minute)
				s.Must(fmt.Sprintf("message %d at %s", i+1, m.Name), err)
				if !reply.MatchString(msg.Reply) {
					s.T.Fatalf("a delivery at %s has the reply subject %s", m.Name, msg.Reply)
				}
				s.Must("acknowledge at "+m.Name, msg.AckSync())
			}
			info, err := sub.ConsumerInfo()
			s.Must("look at the consumer", err)
			if info.AckFloor.Stream != messages || info.NumRedelivered != 0 {
				s.T.Errorf("the consumer of %s: %+v", m.Name, info)
			}
		}
	})
}
