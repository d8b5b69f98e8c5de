package imports

import (
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
)

// A stream that gets interest retention keeps the backlog of a linked source that may consume it.
func TestInterestKeepsALinkedBacklog(t *testing.T) {
	for allowed, want := range map[string]string{"$JS.API.CONSUMER.*.S": "2=new", "other": ""} {
		simulate(t, func(t *testing.T, r *rig) {
			r.rights.Store(&plan.Rights{Read: parseImports([]string{"S"}), Publish: plan.Permission{Allow: []string{allowed}}})
			r.edgeFeeds.Set(&plan.Settings{HubAPI: true})
			cfg := r.stream(natsjs.StreamConfig{}).CachedInfo().Config
			r.sourceHub("COPY", "S", "")
			r.connect()
			r.publish("s.a=old")
			r.expect("COPY", "1=old")
			time.Sleep(time.Second)
			r.publish("s.a=new")
			cfg.Retention = natsjs.InterestPolicy
			must(r.hub.js.UpdateStream(r.ctx, cfg))
			equal(t, "the hub's messages", listing(r.hub.messages("S")), want)
		})
	}
}
