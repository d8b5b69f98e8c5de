package main

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/hub"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/test/scenario"
)

// Each node of a cluster lists all groups and streams, and the edges of another region.
func TestPageInventory(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		north, south := s.AddHubs("north", "a", "b", "c"), s.AddHubs("south", "d")[0]
		const gateway = `gateway { name: %s, port: 7222, authorization { user: node, password: secret }, gateways: [{ name: north, urls: ["a:7222"] }, { name: south, urls: ["d:7222"] }] }`
		hooks := make([]atomic.Pointer[node.Hooks], len(north))
		for i, m := range north {
			p := hub.Program()
			p.Hooks = func(n *node.Node) node.Hooks {
				h := hub.Program().Hooks(n)
				hooks[i].Store(&h)
				return h
			}
			m.SetProgram(p)
			m.Configure(fmt.Sprintf(gateway, "north"), "")
			m.Start()
		}
		south.Configure(fmt.Sprintf(gateway, "south"), "")
		south.Start()

		js, err := s.Connect(north[0]).JetStream()
		s.Must("connect", err)
		s.Await("the stream", func() error {
			_, err := js.AddStream(&nats.StreamConfig{Name: "JOBS"})
			return err
		})
		_, err = js.AddConsumer("JOBS", &nats.ConsumerConfig{Durable: "audit", AckPolicy: nats.AckExplicitPolicy})
		s.Must("add the consumer", err)
		_, err = js.Publish("JOBS", nil)
		s.Must("publish", err)
		rights := registry.Rights{Imports: []plan.Import{{Stream: "JOBS"}}}
		for name, at := range map[string]*scenario.Machine{"oslo": north[0], "rome": south} {
			token, err := at.Invite(name, rights)
			s.Must("invite", err)
			s.Must("join", s.Edge("", name).Join(token))
		}
		var req planning.FleetRequest
		req.Groups, req.Yes = []registry.Group{{Edges: []string{"os*"}, Rights: rights}, {Edges: []string{"*"}, Rights: rights}}, true
		s.Must("apply", north[0].Do(planning.FleetApplyCommand, req, &planning.FleetResult{}))

		want := []string{"[north south] [{[os*] [oslo]} {[*] []}]", "JOBS 1 [1 edge the consumer audit]", "rome"}
		for i := range hooks {
			s.Await("the inventory", func() error {
				inv := hooks[i].Load().Inventory(s.T.Context(), "south")
				got := []string{fmt.Sprint(inv.Regions, inv.Groups)}
				for _, st := range inv.Streams {
					if !strings.HasPrefix(st.Name, "KV_") { // the hub's own buckets
						got = append(got, fmt.Sprintf("%s %d %s", st.Name, st.Msgs, st.Readers))
					}
				}
				for k := range inv.Edges {
					got = append(got, inv.Edges[k].Name)
				}
				if !slices.Equal(got, want) {
					return fmt.Errorf("got %q, want %q", got, want)
				}
				return nil
			})
		}
	})
}
