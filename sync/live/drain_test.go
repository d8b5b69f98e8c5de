package live

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/testwait"
	"petiole/sync/frame"
	"petiole/sync/priority"
)

// objectRig is an edge at 64 kbit/s, with an object store at either end.
type objectRig struct {
	*rig
	e         *edgeNode
	near, far client // the object's publisher, and the store
	got       *nats.Subscription
}

func onSlowObjects(t *testing.T, test func(*testing.T, *objectRig)) {
	for name, entry := range map[string]plan.Live{"up": {Up: "$O.F.>"}, "down": {Down: "$O.F.>"}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, base *rig) {
				base.rights.Store(permit("$O.> alarm", "$O.>"))
				r := &objectRig{rig: base, far: base.client(base.hub(2).broker)}
				r.e = r.edge("s1", entry, plan.Live{Up: "alarm", Priority: plan.High})
				r.near = r.client(r.e.broker)
				if name == "down" {
					r.near, r.far = r.far, r.near
				}
				r.got = must(r.far.SubscribeSync("$O.F.>"))
				r.e.limit(priority.Limits{Rate: 64 * kbit}, 0)
				test(t, r)
			})
		})
	}
}

// put publishes an object whose two chunks need 12 s each, and waits until the first is under way.
func (r *objectRig) put(id string) {
	for range 2 {
		r.must(r.near.PublishRequest("$O.F.C."+id, "acks", randomBytes(100_000)))
	}
	r.must(r.near.PublishRequest("$O.F.M.name", "acks", fmt.Appendf(nil, `{"nuid":%q}`, id)))
	settle()
}

func (r *objectRig) move() {
	for i, n := range r.nodes {
		n.link.Move([]string{"quic://" + r.nodes[1-i].addr}, 1, true)
	}
}

func (r *objectRig) awaitConnects(n int) {
	testwait.Until(r.t, "the next connection", func() bool { return int(r.e.link.Status().Connects) == n })
	time.Sleep(holdTime)
}

// A planned change waits for a chunk that is under way. High priority does not.
func TestHandoverWaitsForLargeMessages(t *testing.T) {
	onSlowObjects(t, func(t *testing.T, r *objectRig) {
		r.client(r.nodes[0].broker).serve("alarm", "", "hub")
		r.put("a")
		r.move()
		time.Sleep(4 * time.Second)
		r.client(r.e.broker).expect("alarm", "hub alarm")
		r.awaitConnects(2)
		equal(t, "arrived", sizes(r.got), "[100000 100000 12]")
	})
}

func TestDrainThatIsGivenUp(t *testing.T) {
	onSlowObjects(t, func(t *testing.T, r *objectRig) {
		r.put("a")
		drained, resume := r.e.live.Link().s.Drain()
		time.Sleep(time.Minute)
		equal(t, "during the drain", fmt.Sprint(drained, " ", sizes(r.got)), "true [100000]")
		resume()
		time.Sleep(time.Minute)
		equal(t, "after it", sizes(r.got), "[100000 12]")
	})
}

// A description must not replace an intact object if the last connection has lost a chunk.
func TestLostChunkStopsItsObject(t *testing.T) {
	onSlowObjects(t, func(t *testing.T, r *objectRig) {
		r.put("a")
		time.Sleep(time.Minute)
		equal(t, "the first object", sizes(r.got), "[100000 100000 12]")
		r.put("bb")
		s := r.e.live.Link().s
		s.Leave(time.Second)
		s.Cancel(&frame.Error{Text: "the edge takes another path"})
		r.awaitConnects(2)
		r.must(r.near.Publish("$O.F.M.name", []byte(`{"nuid":"a"}`)))
		equal(t, "only the edit of the first object", sizes(r.got), "[12]")
	})
}
