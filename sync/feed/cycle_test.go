package feed

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/access/accounts"
	"petiole/internal/jetstream/api"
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

// A source waits when a message returns through another source, also if it has an ID.
func TestCycleOfTwoSources(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		st := r.sourceHub("COPY", "S", "")
		r.connect()
		// The test plays the rest of the circle: a hub's source of a stream that gets what the edge has.
		must(r.hub.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "BACK", Subjects: []string{"back"}}))
		cfg := must(r.hub.js.Stream(r.ctx, "S")).CachedInfo().Config
		cfg.Sources, cfg.Duplicates = []*natsjs.StreamSource{{Name: "BACK"}}, time.Second
		must(r.hub.js.UpdateStream(r.ctx, cfg))
		must(r.hub.js.Publish(r.ctx, "back", []byte("1"), natsjs.WithMsgID("1")))
		r.expect("COPY", "1=1")
		must(r.hub.js.Publish(r.ctx, "back", []byte("2")))
		r.expect("COPY", "1=1 2=2")

		copied := must(must(r.edge.js.Stream(r.ctx, "COPY")).GetMsg(r.ctx, 1))
		back := &nats.Msg{Subject: "back", Header: nats.Header{"Nats-Copied-By": copied.Header["Nats-Copied-By"]}}
		must(r.hub.js.PublishMsg(r.ctx, back, natsjs.WithMsgID("3")))
		if !eventually(func() bool {
			err := st.Copies()[0].Error
			return err != nil && strings.Contains(err.Description, "detected cycle")
		}) {
			t.Fatalf("%+v", st.Copies())
		}
		r.expect("COPY", "1=1 2=2")
	})
}
