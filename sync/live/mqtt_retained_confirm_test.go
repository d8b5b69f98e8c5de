package live

import (
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/sync/live/retained"
)

// lagging answers with an earlier page, like a leader that has not got the newest message yet.
type lagging struct {
	retained.Store
	page atomic.Pointer[mqttsession.RetainedPage]
}

func (s *lagging) ReadRetained(account string, q mqttsession.RetainedQuery) (mqttsession.RetainedPage, error) {
	if page := s.page.Load(); page != nil {
		return *page, nil
	}
	return s.Store.ReadRetained(account, q)
}

func TestValueThatIsStoredAfterItsOfferCrosses(t *testing.T) {
	for change, want := range map[string]string{"t/a=new": "t/a=new", "t/a=": ""} {
		simulate(t, func(_ *testing.T, r *rig) {
			r.mqtt = true
			r.rights.Store(permit("t.>", "t.>"))
			hub := r.single()
			store := &lagging{Store: r.engine}
			r.reopen(hub, func(o *HubOptions) { o.Retained = store })
			edge := r.edge("s1", plan.Live{Down: "t.>"})
			sender := r.dial(hub.broker, packet.V5, mqtttest.Connect{})
			retain(sender, "t/a=old")
			time.Sleep(time.Minute)

			page := must(store.ReadRetained(hub.broker.Account().Name(), mqttsession.RetainedQuery{Subjects: []string{"t.a"}, Max: 1}))
			page.Next = nil
			store.page.Store(&page)
			retain(sender, change)
			time.Sleep(3 * retained.OfferAfter)
			store.page.Store(nil)
			time.Sleep(time.Minute)
			r.equal("after "+change, r.state(edge.broker, "t/#"), want)
		})
	}
}

// Another node takes a message before it knows of the link's watch, and the leader stores it after the link's first read.
func TestValueThatIsStoredAfterTheFirstScanCrosses(t *testing.T) {
	simulate(t, func(_ *testing.T, r *rig) {
		r.mqtt, r.jetStream = true, true
		r.rights.Store(permit("", "t.>"))
		r.hub(2)
		store := &lagging{Store: r.engine}
		for _, n := range r.nodes {
			r.reopen(n, func(o *HubOptions) { o.Retained = store })
		}
		retain(r.dial(r.nodes[1].broker, packet.V5, mqtttest.Connect{}), "t/a=1")
		time.Sleep(time.Minute)

		store.page.Store(&mqttsession.RetainedPage{})
		edge := r.edge("s1", plan.Live{Down: "t.>"})
		time.Sleep(retained.OfferAfter)
		store.page.Store(nil)
		time.Sleep(time.Minute)
		r.equal("retained", r.state(edge.broker, "t/#"), "t/a=1")
	})
}
