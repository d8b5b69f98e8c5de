package live

import (
	"context"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
)

func TestMessagesAtStartAndStopReachHub(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		heard := r.client(r.hub(1).broker).listen("s1.state.>", "")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		e := r.startEdge("s1", plan.Live{Up: "refused.>"}, plan.Live{Up: "idle.>", Prefix: "s1"}, plan.Live{Up: "state.>", Prefix: "s1"})
		e.live.AwaitInterest(ctx)
		e.broker.Account().Publish("state.start", "", nil, nil)
		settle()
		e.broker.Account().Publish("state.stop", "", nil, nil)
		e.live.Flush(ctx)
		r.must(e.link.Close())
		r.must(ctx.Err())
		if got := heard(); got != "s1.state.start s1.state.stop" {
			t.Errorf("the hub got %q", got)
		}
	})
}
