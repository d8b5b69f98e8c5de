package imports

import (
	"fmt"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
)

// The link's watchdog learns which streams the mirrors read, and whether the hub serves them.
func TestOrigins(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		expect := func(want string) {
			t.Helper()
			time.Sleep(2 * maxRetry)
			if got := fmt.Sprint(r.edgeFeeds.Origins()); got != want {
				t.Errorf("%s, want %s", got, want)
			}
		}
		r.connect()
		atHub := &natsjs.StreamSource{Name: "S", External: &natsjs.ExternalStream{APIPrefix: api.HubAPIPrefix}}
		must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "M", Mirror: atHub}))
		expect("map[S:true]")
		r.stream(natsjs.StreamConfig{})
		expect("map[S:false]")
		check(r.edge.js.DeleteStream(r.ctx, "M"))
		expect("map[]")
	})
}
