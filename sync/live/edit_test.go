package live

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// stream publishes numbered messages at one broker, and records those that arrive at another.
type stream struct {
	stop func() (published int)

	mu  sync.Mutex
	got []int
}

func newStream(from *broker.Server, subject string, to *broker.Server, as string) *stream {
	s := new(stream)
	must(to.Account().Handle(as, func(m *broker.Msg) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.got = append(s.got, must(strconv.Atoi(string(m.Data))))
	}))
	time.Sleep(2 * time.Second)
	stop, published := make(chan struct{}), make(chan int)
	go func() {
		for n := 0; ; n++ {
			select {
			case <-stop:
				published <- n
				return
			case <-time.After(3 * time.Millisecond):
				from.Account().Publish(subject, "", nil, fmt.Append(nil, n))
			}
		}
	}()
	s.stop = func() int { close(stop); return <-published }
	return s
}

// end stops the publisher, and returns how many messages have not arrived. It fails the test if one
// has arrived twice or, with ordered, out of order.
func (s *stream) end(t *testing.T, ordered bool) (missing int) {
	t.Helper()
	published, seen := s.stop(), map[int]bool{}
	time.Sleep(2 * time.Second)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, n := range s.got {
		if seen[n] || ordered && i > 0 && n < s.got[i-1] {
			t.Errorf("message %d has arrived twice or late: %v", n, s.got[max(i-4, 0):min(i+4, len(s.got))])
			return 0
		}
		seen[n] = true
	}
	return published - len(seen)
}

// An edit of the plan loses no message that the old and the new entry both carry, and keeps the counts.
func TestEditsLoseNothing(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		entries := func(priority plan.Priority, tails ...string) (list []plan.Live) {
			for _, tail := range tails {
				list = append(list, plan.Live{Up: "alarm." + tail, Prefix: "s1", Priority: priority}, plan.Live{Down: "cmd." + tail, Prefix: "s1", Priority: priority})
			}
			return list
		}
		first := entries(plan.Normal, "a.>")
		r.rights.Store((&plan.Plan{Live: first}).Rights(plan.Rights{}))
		node := r.hub(1)
		e := r.edge("s1", first...)
		up, down := newStream(e.broker, "alarm.a.x", node.broker, "s1.alarm.>"), newStream(node.broker, "s1.cmd.a.x", e.broker, "cmd.>")
		for _, next := range [][]plan.Live{entries(plan.High, "a.>"), entries(plan.High, ">"), entries(plan.Normal, "a.*", "b.*"), entries(plan.Normal, ">")} {
			r.rights.Store((&plan.Plan{Live: next}).Rights(plan.Rights{}))
			node.link.Review()
			settle() // the edge gets its plan later
			e.live.Set(&plan.Settings{Live: next})
			settle()
		}
		equal(t, "missing", fmt.Sprint(up.end(t, false), down.end(t, false)), "0 0")
		for _, st := range []Status{e.live.Status(), node.live.Links()[0].Status} {
			a, b := st.Entries[0], st.Entries[1]
			equal(t, "counted", fmt.Sprint(a.Sent+a.Received, b.Sent+b.Received, st.Dropped), fmt.Sprint(len(up.got), len(down.got), 0))
		}

		// An entry that the edge does not give up ends with its grace.
		r.rights.Store((&plan.Plan{Live: first}).Rights(plan.Rights{}))
		node.link.Review()
		settle()
		r.client(node.broker).expect("s1.cmd.b", noResponders)
		time.Sleep(editGrace)
		contains(t, "later", e.live.Status().Entries[1].Refused, "does not permit")
	})
}

// Each end counts what a broken connection has lost, as soon as the next one is up.
func TestLossesWithAConnection(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		node := r.hub(1)
		e := r.shop("s1")
		got := [2]interface{ Load() int64 }{counter(node.broker, "s1.alarm.a"), counter(e.broker, "cmd.a")}
		publish := func(n int) {
			for range n {
				e.broker.Account().Publish("alarm.a", "", nil, nil)
				node.broker.Account().Publish("s1.cmd.a", "", nil, nil)
			}
			settle()
		}
		settle()
		publish(5)
		r.net.SetBlackhole(true)
		publish(3)
		testwait.Until(t, "the end of the link", func() bool { return !e.link.Status().Connected && len(node.live.all()) == 0 })
		for _, entry := range e.live.Fleet()[:2] {
			equal(t, "during the outage, "+entry.Label(), entry.DroppedText(), "at least 0")
		}
		r.net.SetBlackhole(false)
		testwait.Until(t, "the next link", func() bool { return e.link.Status().Connected })
		settle()
		equal(t, "arrived", fmt.Sprint(got[0].Load(), got[1].Load()), "5 5")
		up, down := e.live.Status().Entries[0], node.live.Links()[0].Entries[1]
		equal(t, "up", fmt.Sprint(up.Sent, up.Dropped, up.Lost, e.live.Status().AtLeast), "5 3 3 false")
		equal(t, "down", fmt.Sprint(down.Dropped, down.Lost, down.AtLeast), "3 3 false")
		all := node.live.Totals()
		equal(t, "at the node", fmt.Sprint(all.Sent, all.Dropped, all.AtLeast), "5 3 false")
	})
}

// A reload of max_payload applies to an open link, at either end.
func TestMaxPayloadChanges(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		node := r.hub(1)
		e := r.shop("s1")
		up, down := counter(node.broker, "s1.alarm.a"), counter(e.broker, "cmd.a")
		for i, limit := range []int{1 << 20, 4 << 20} {
			for _, b := range []*broker.Server{node.broker, e.broker} {
				o := b.Settings().Options
				o.MaxPayload = limit
				r.must(b.Reload(o))
			}
			node.link.Review()
			e.live.Refresh()
			settle()
			e.broker.Account().Publish("alarm.a", "", nil, make([]byte, 2<<20))
			node.broker.Account().Publish("s1.cmd.a", "", nil, make([]byte, 2<<20))
			settle()
			equal(t, "arrived", fmt.Sprint(up.Load(), down.Load()), fmt.Sprint(i, i))
			equal(t, "reason", e.live.Status().DropReason, traffic.DropTooLarge)
		}
	})
}

// The hub may have a narrower plan before the edge has applied the last one. That loses no message, and shows the
// edge no subscription outside the plan.
func TestEditOvertakenByTheNext(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		entries := func(tail string) []plan.Live {
			return []plan.Live{{Up: "alarm." + tail, Prefix: "s1"}, {Down: "cmd." + tail, Prefix: "s1"}}
		}
		r.rights.Store((&plan.Plan{Live: entries("a.>")}).Rights(plan.Rights{}))
		node := r.hub(1)
		e := r.edge("s1", entries("a.>")...)
		counter(node.broker, "s1.alarm.b.x")
		up, down := newStream(e.broker, "alarm.a.x", node.broker, "s1.alarm.a.x"), newStream(node.broker, "s1.cmd.a.x", e.broker, "cmd.>")
		for _, tail := range []string{">", "a.>"} {
			e.live.Set(&plan.Settings{Live: entries(tail)})
			settle()
			equal(t, "subscriptions that the edge knows", e.live.Status().Entries[0].Interest, 1)
		}
		equal(t, "missing", fmt.Sprint(up.end(t, false), down.end(t, false)), "0 0")
	})
}

// The next connection shows the drops that the fleet view has not seen, once.
func TestLastDropsOfAConnection(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		node := r.hub(1)
		e := r.shop("s1")
		counter(e.broker, "cmd.a")
		settle()
		drop := func(n int) {
			for range n {
				node.broker.Account().Publish("s1.cmd.a", "", nil, make([]byte, 2<<20))
			}
		}
		dropped := func() uint64 {
			var row fleet.Edge
			node.live.Describe(node.live.Link("", "s1").id, &row)
			return row.Live[1].Dropped
		}
		drop(2)
		equal(t, "on the first connection", dropped(), 2)
		drop(3)
		e.live.Link().Session().Cancel(&frame.Error{Text: "again"})
		time.Sleep(time.Minute)
		equal(t, "on the second", dropped(), 3)
	})
}

// While a narrower plan waits at the edge, what both plans have goes on, and the rest ends at once.
func TestPlanThatWaits(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		old := &plan.Plan{Manage: true, Live: []plan.Live{{Up: "alarm.>"}, {Down: "cmd.>"}, {Down: "news.>"}}}
		next := &plan.Plan{Live: []plan.Live{{Up: "alarm.fire.>"}, {Down: "cmd.open.>"}}}
		domain := permit("", "")
		r.rights.Store(old.Rights(*domain))
		node, e := r.single(), r.edge("s1")
		e.live.Set(plan.Merge(&plan.Local{}, old))
		hub, shop := r.client(node.broker), r.client(e.broker)
		hub.serve("alarm.>", "", "hub")
		shop.serve("cmd.>", "", "shop")
		settle()
		contains(t, "before", hub.ask("$JS.s1.API.INFO", ""), "account_info")
		r.rights.Store(next.Rights(*domain))
		node.link.Review()
		for range 2 {
			time.Sleep(2 * editGrace)
			shop.expect("alarm.fire.1", "hub alarm.fire.1")
			shop.expect("alarm.door", noAnswer)
			hub.expect("cmd.open.1", "shop cmd.open.1")
			hub.expect("cmd.close", noResponders)
			hub.expect("$JS.s1.API.INFO", noResponders)
			contains(t, "the domain", e.live.Status().DomainRefused, "edge plan accept")
			l := node.live.Link("", "s1")
			l.work.Lock()
			contains(t, "what counts while the edge is absent", fmt.Sprint(absentLink{l}.Record()), "{cmd.open.> ")
			l.work.Unlock()
			e.live.Link().Session().Cancel(&frame.Error{Text: "again"})
		}
		e.live.Set(plan.Merge(&plan.Local{Manage: new(true)}, next))
		time.Sleep(editGrace)
		contains(t, "with the owner's manage", hub.ask("$JS.s1.API.INFO", ""), "account_info")
	})
}
