package site_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/devices"
	"petiole/internal/fleet/plan"
	"petiole/test/site"
)

// Two edges have a remote to one server, and write to the same import. Each writes the other's messages too.
func TestRemoteMultipliesWrites(t *testing.T) {
	site.Run(t, 1, func(s *site.Site) {
		hub := s.Hubs("", "a")[0]
		s.Hubs("leafnodes { port: 7422 }", "old")
		js, err := jetstream.New(s.Connect(hub))
		s.Must("open JetStream", err)
		for _, name := range []string{"jobs", "news"} {
			_, err = js.CreateStream(s.T.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{name}})
			s.Must("create "+name, err)
		}
		var edges []*site.Machine
		for _, name := range []string{"one", "two"} {
			edge := s.Edge(`leafnodes { remotes: [{url: "nats://old:7422"}] }`, name)
			token, err := hub.Invite(name, devices.Rights{
				Plan:  plan.Plan{Imports: []plan.Import{{Stream: "jobs"}, {Stream: "news"}}},
				Extra: plan.Rights{Publish: plan.Permission{Allow: []string{"jobs"}}},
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
		site.Run(t, 1, func(s *site.Site) {
			ctx, hubs := s.T.Context(), s.Hubs("leafnodes { port: 7422 }", nodes...)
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
			token, err := hubs[len(hubs)-1].Invite(edge.Name, devices.Rights{
				Plan: plan.Plan{
					Imports: []plan.Import{{Stream: "JOBS"}},
					Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}, {Subjects: []string{"door.>"}, To: "DOORS"}},
				},
				Extra: plan.Rights{Publish: plan.Permission{Allow: []string{"jobs.>"}}},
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
