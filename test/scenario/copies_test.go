package scenario_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// joinShop starts an edge with the given rights at hub.
func joinShop(s *scenario.Site, hub *scenario.Machine, rights registry.Rights) *scenario.Machine {
	edge := s.Edge("", "shop")
	token, err := hub.Invite(edge.Name, rights)
	s.Must("invite", err)
	s.Must("join", edge.Join(token))
	return edge
}

func TestHubShowsAFailingCopy(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		ctx, hub := s.T.Context(), s.Hubs("", "hub")[0]
		js, err := jetstream.New(s.Connect(joinShop(s, hub, registry.Rights{Extra: plan.Rights{Read: []plan.Import{{Stream: "O"}}}})))
		s.Must("open JetStream", err)
		awaitAdvice := func(text string, want bool) {
			s.Await("the advice", func() error {
				r, err := hub.Edges()
				if err == nil && strings.Contains(r.Edges[0].Advice, text) != want {
					err = fmt.Errorf("it is %q", r.Edges[0].Advice)
				}
				return err
			})
		}
		_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: "M", Mirror: &jetstream.StreamSource{Name: "O", Domain: "hub"}})
		s.Must("create the mirror", err)
		awaitAdvice(`the hub has no stream "O"`, true)
		s.Must("delete the mirror", js.DeleteStream(ctx, "M"))
		awaitAdvice("does not copy", false)
	})
}

// An offline edge may have changes that a restored hub lacks.
func TestImportIsNotCurrentAfterTheHubsRestore(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hub := s.Hubs("", "hub")[0]
		js, err := jetstream.New(s.Connect(hub))
		s.Must("open JetStream", err)
		_, err = js.CreateStream(s.T.Context(), jetstream.StreamConfig{Name: "P"})
		s.Must("create the stream", err)
		edge := joinShop(s, hub, registry.Rights{Imports: []plan.Import{{Stream: "P"}}})
		expect := func(current bool) {
			time.Sleep(2 * time.Minute)
			r, err := hub.Edges()
			s.Must("list the edges", err)
			if im := r.Edges[0].Import("P"); im == nil || im.Current != current {
				s.T.Fatalf("the import is %+v, want current: %v", im, current)
			}
		}
		expect(true)
		edge.Stop()
		expect(true)
		backup, err := hub.Backup()
		s.Must("back up", err)
		hub.Stop()
		hub.Restore(backup)
		hub.Start()
		expect(false)
	})
}
