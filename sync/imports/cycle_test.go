package imports

import (
	"testing"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

func TestMirrorCircles(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "NEAR", Mirror: &natsjs.StreamSource{Name: "S", Domain: "hub"}}))
		r.stream(natsjs.StreamConfig{})
		must(r.hub.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "READ", Mirror: &natsjs.StreamSource{Name: "S"}}))
		r.permit("READ")
		r.sourceHub("OF_READ", "READ", "")
		r.connect()
		r.publish("s.a=1")
		r.expect("OF_READ", "1=1")
		renaming := func(to string) []api.SubjectTransform {
			return []api.SubjectTransform{{Source: "s.*", Destination: to}}
		}
		hub := &api.ExternalStream{APIPrefix: api.HubAPIPrefix}
		for _, c := range []struct {
			src        api.StreamSource
			to, prefix string
			want       bool
		}{
			{api.StreamSource{Name: "S", External: hub}, "S", "shop", true},
			{api.StreamSource{Name: "S", External: hub}, "OTHER", "", false},
			{api.StreamSource{Name: "S", External: &api.ExternalStream{APIPrefix: "$JS.far.API"}}, "S", "", false},
			{api.StreamSource{Name: "S", External: hub, FilterSubject: "jobs.>"}, "S", "done", false},
			{api.StreamSource{Name: "S", External: hub, FilterSubject: "shop.>"}, "S", "shop", true},
			{api.StreamSource{Name: "READ", External: hub}, "S", "", true},
			{api.StreamSource{Name: "READ", External: hub}, "OTHER", "", false},
			{api.StreamSource{Name: "S", External: hub, SubjectTransforms: renaming("s.{{wildcard(1)}}")}, "S", "", true},
			{api.StreamSource{Name: "S", External: hub, SubjectTransforms: renaming("s.{{wildcard(1)}}")}, "S", "shop", false},
			{api.StreamSource{Name: "S", External: hub, SubjectTransforms: renaming("done.{{wildcard(1)}}")}, "S", "", false},
			{api.StreamSource{Name: "NEAR"}, "S", "", true},
		} {
			if got := r.edgeFeeds.returns(accounts.Global, &c.src, Export{Stream: "M", To: c.to, Prefix: c.prefix}); got != c.want {
				t.Errorf("%+v: %v", c, got)
			}
		}
	})
}
