package site_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/devices"
	"petiole/internal/fleet/plan"
	"petiole/test/site"
)

// joinShop starts an edge with the given rights at hub.
func joinShop(s *site.Site, hub *site.Machine, rights devices.Rights) *site.Machine {
	edge := s.Edge("", "shop")
	token, err := hub.Invite(edge.Name, rights)
	s.Must("invite", err)
	s.Must("join", edge.Join(token))
	return edge
}

func TestHubShowsAFailingCopy(t *testing.T) {
	site.Run(t, 1, func(s *site.Site) {
		ctx, hub := s.T.Context(), s.Hubs("", "hub")[0]
		js, err := jetstream.New(s.Connect(joinShop(s, hub, devices.Rights{Extra: plan.Rights{Read: []plan.Import{{Stream: "O"}}}})))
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
