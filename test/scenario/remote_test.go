package scenario_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/simnet"
	"petiole/test/scenario"
)

// Two edges have a remote to one server, and write to the same import. Each writes the other's messages too.
func TestRemoteMultipliesWrites(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hub := s.Hubs("", "a")[0]
		s.Hubs("leafnodes { host: 0.0.0.0, port: 7422 }", "old")
		js, err := jetstream.New(s.Connect(hub))
		s.Must("open JetStream", err)
		for _, name := range []string{"jobs", "news"} {
			_, err = js.CreateStream(s.T.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{name}})
			s.Must("create "+name, err)
		}
		var edges []*scenario.Machine
		for _, name := range []string{"one", "two"} {
			edge := s.Edge(`leafnodes { remotes: [{url: "nats://old:7422"}] }`, name)
			token, err := hub.Invite(name, registry.Rights{
				Imports: []plan.Import{{Stream: "jobs"}, {Stream: "news"}},
				Extra:   plan.Rights{Publish: plan.Permission{Allow: []string{"jobs"}}},
			})
			s.Must("invite", err)
			s.Must("join", edge.Join(token))
			edges = append(edges, edge)
		}
		time.Sleep(10 * time.Second)
		till := s.Connect(edges[0], nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})) // the edges may not write news
		for _, c := range []struct{ subject, want string }{{"news", ""}, {"jobs", "jobs"}} {
			s.Must("publish", till.Publish(c.subject, nil))
			time.Sleep(time.Second)
			st, err := edges[1].Status()
			s.Must("status", err)
			if got := st.LeafNodes.SharedUpload; got != c.want {
				s.T.Errorf("after a publish to %s, the other edge reports %q", c.subject, got)
			}
		}
	})
}

// An edge has the link to its hub, and still a remote. Each stream gets each message once.
func TestRemoteBesideTheLink(t *testing.T) {
	for _, nodes := range [][]string{{"a"}, {"a", "b", "c"}} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			ctx, hubs := s.T.Context(), s.Hubs("leafnodes { host: 0.0.0.0, port: 7422 }", nodes...)
			edge := s.Edge(`leafnodes { remotes: [{url: "nats://a:7422"}] }`, "shop")
			office, till := s.Connect(hubs[0]), s.Connect(edge)
			js, err := jetstream.New(office)
			s.Must("open JetStream", err)
			for name, subject := range map[string]string{"JOBS": "jobs.>", "SALES": "pos.>", "OLD": "door.>"} {
				s.Await("create "+name, func() error {
					_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{subject}})
					return err
				})
			}
			token, err := hubs[len(hubs)-1].Invite(edge.Name, registry.Rights{
				Imports: []plan.Import{{Stream: "JOBS"}},
				Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}, {Subjects: []string{"door.>"}, To: "DOORS"}},
				Extra:   plan.Rights{Publish: plan.Permission{Allow: []string{"jobs.>"}}},
			})
			s.Must("invite", err)
			s.Must("join", edge.Join(token))
			time.Sleep(time.Minute)

			s.Must("publish at the hub", office.Publish("jobs.a", nil))
			for _, subject := range []string{"jobs.b", "pos.sale", "door.open"} {
				s.Must("publish at the edge", till.Publish(subject, nil))
			}
			time.Sleep(time.Minute)
			var got []uint64
			for _, name := range []string{"JOBS", "SALES", "OLD", "DOORS"} {
				stream, err := js.Stream(ctx, name)
				s.Must("look at "+name, err)
				got = append(got, stream.CachedInfo().State.Msgs)
			}
			if fmt.Sprint(got) != "[2 1 1 1]" {
				s.T.Errorf("with %d nodes, JOBS, SALES, OLD and DOORS have %v messages", len(nodes), got)
			}
		})
	}
}

// The leaf node's connection stays, so only the missing heartbeats show that the consumer has died.
func TestSourceBehindARemoteOutlastsItsOriginsLeader(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		ctx, hubs := s.T.Context(), s.AddHubs("shop", "a", "b", "c")
		for _, m := range hubs {
			m.Configure("leafnodes { host: 0.0.0.0, port: 7422 }", "domain: shop")
			m.Start()
		}
		open := func(m *scenario.Machine) jetstream.JetStream {
			js, err := jetstream.New(s.Connect(m, nats.NoReconnect()))
			s.Must("open JetStream", err)
			return js
		}
		var origin jetstream.Stream
		s.Await("create the origin", func() (err error) {
			origin, err = open(hubs[0]).CreateStream(ctx, jetstream.StreamConfig{Name: "SALES", Replicas: 3})
			return err
		})
		leader := slices.IndexFunc(hubs, func(m *scenario.Machine) bool { return m.Name == origin.CachedInfo().Cluster.Leader })
		other := hubs[(leader+1)%len(hubs)]
		edge := s.Edge(`leafnodes { remotes: [{url: "nats://`+other.Name+`:7422"}] }`, "leaf")
		out, err := open(edge).CreateStream(ctx, jetstream.StreamConfig{Name: "OUT", Sources: []*jetstream.StreamSource{{Name: "SALES", Domain: "shop"}}})
		s.Must("create the copy", err)
		till := open(other)
		copies := func(data []byte, within time.Duration) {
			began := time.Now()
			var ack *jetstream.PubAck
			s.Await("publish", func() (err error) {
				ack, err = till.Publish(ctx, "SALES", data)
				return err
			})
			s.Await("the copy", func() error {
				_, err := out.GetMsg(ctx, ack.Sequence)
				return err
			})
			if took := time.Since(began); took > within {
				s.T.Errorf("message %d has taken %v", ack.Sequence, took)
			}
		}
		copies(nil, 5*time.Second)
		hubs[leader].Kill()
		copies(nil, 15*time.Second)

		// A message that holds up the heartbeats crosses only once.
		s.Net.SetLine(other.Name, edge.Name, simnet.Line{Rate: 10_000, Queue: time.Minute})
		large := make([]byte, 250_000)
		rand.NewChaCha8([32]byte{}).Read(large)
		copies(large, 30*time.Second)
		copies(nil, 5*time.Second)
	})
}
