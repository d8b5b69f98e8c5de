package link

import (
	"sync/atomic"
	"testing"

	"petiole/internal/fleet/plan"
	"petiole/sync/auth"
	"petiole/sync/session"
)

// Review notifies the services of an open connection when the edge's rights have changed, and only
// then.
func TestReviewChangesRights(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		var granted atomic.Bool
		seen := make(chan bool, 10)
		r.prepareHub(t, func(o *HubOptions) {
			o.Rights = func(*auth.Identity) *plan.Rights {
				if !granted.Load() {
					return nil
				}
				return &plan.Rights{Publish: plan.Permission{Allow: []string{"a"}}}
			}
			o.Services = append(o.Services, func(_ *session.Session, id *auth.Identity) {
				note := func() { seen <- id.Rights().MayPublish("a") }
				note()
				id.OnRights(note)
			})
		})
		r.stream.AddN(1, 10)
		e := r.edge(t, r.url(), nil)
		r.targets.WaitCount(t, "PLANT", 1)
		for _, want := range []bool{false, true, false} {
			granted.Store(want)
			r.hub.Review()
			r.hub.Review()
			if n := len(seen); n != 1 || <-seen != want {
				t.Fatalf("%d changes, want one to %v", n, want)
			}
		}
		if n := e.Status().Connects; n != 1 {
			t.Errorf("%d connections", n)
		}
	})
}
