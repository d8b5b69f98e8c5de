package live

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/sync/live/lanes"
)

// An edge with a used-up budget takes no job from another member, wherever that is published. As the last
// member it counts each job.
func TestUsedUpEdgeIsASpare(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub(3)
		stopped, running := r.edge("a", plan.Live{Down: "news.>"}), r.edge("b", plan.Live{Down: "news.>"})
		for i, n := range r.nodes {
			if n.live.Link("", "a") != nil && n.live.Link("", "b") != nil {
				n.link.Move([]string{"quic://" + r.nodes[(i+1)%3].addr}, 1, true)
				time.Sleep(holdTime)
				break
			}
		}
		late := r.client(stopped.broker).listen("news.x", "w")
		worker := must(r.client(running.broker).QueueSubscribeSync("news.x", "w"))
		publish := func() (dropped uint64) {
			settle()
			for _, n := range r.nodes {
				r.client(n.broker).publish(strings.Fields(strings.Repeat("news.x ", 20))...)
			}
			settle()
			for _, n := range r.nodes {
				dropped += n.live.Totals().Dropped
			}
			return dropped
		}
		stopped.limit(usedUp, 0)
		equal(t, "dropped", publish(), 0)
		served, _, _ := worker.Pending()
		equal(t, "served", served, 60)

		r.must(worker.Unsubscribe())
		equal(t, "dropped without the other member", publish(), 60)
		stopped.limit(belowNinety, 1_000_000)
		publish()
		equal(t, "served after a raise", len(strings.Fields(late())), 60)
	})
}

// No pull uses up a delivery while the budget stops it, on whichever node the consumer runs.
func TestPullsWaitForTheBudget(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		r.cluster()
		e := r.opened("s1")
		shop, hub := r.client(e.broker), r.client(r.nodes[0].broker)
		var consumers []jetstream.Consumer
		pull := func(want string) {
			t.Helper()
			var delivered []uint64
			for i, c := range consumers {
				for k := range 3 {
					sub := shop.waitForJobs("hub", fmt.Sprint("J", i), fmt.Sprint("_INBOX.", i, ".", k))
					time.Sleep(2 * time.Second)
					r.must(sub.Unsubscribe())
				}
				delivered = append(delivered, must(c.Info(ctx)).Delivered.Consumer)
			}
			equal(t, "deliveries", fmt.Sprint(delivered), want)
		}
		for i := range 3 { // the nodes lead one each
			s := hub.fill(fmt.Sprint("J", i), jetstream.LimitsPolicy, 1, 100_000)
			consumers = append(consumers, must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckWait: time.Second, MaxDeliver: 2})))
		}
		e.limit(atNinety, 20_000)
		pull("[0 0 0]")
		e.limit(belowNinety, 20_000)
		pull("[1 1 1]") // only the gate knows that the job does not fit
		for _, n := range r.nodes {
			if l := n.live.Link("", "s1"); l != nil {
				equal(t, "the status", l.status().Stopped, lanes.StoppedParked)
			}
		}
		e.limit(belowNinety, 2_000_000)
		for i := range consumers {
			equal(t, "after a raise", sizes(shop.waitForJobs("hub", fmt.Sprint("J", i), fmt.Sprint("_INBOX.last", i))), "[100000]")
		}
	})
}

func TestDeliveriesAtNinety(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", "news.>"))
		node := r.single()
		e := r.opened("s1", plan.Live{Broadcast: "news.>"})
		shop, hub := r.client(e.broker), r.client(node.broker)
		s := hub.fill("S", jetstream.LimitsPolicy, 2, 100_000)

		e.limit(belowNinety, 20_000)
		inbox := must(shop.SubscribeSync("_INBOX.a"))
		must(shop.js("hub").CreatePushConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "A", DeliverSubject: inbox.Subject, AckPolicy: jetstream.AckNonePolicy}))
		settle()
		e.limit(atNinety, 20_000)
		r.must(inbox.Unsubscribe())
		settle()
		equal(t, "parked messages whose client has left", node.live.Totals().Dropped, 2)

		news := must(shop.SubscribeSync("news.x"))
		e.limit(atNinety, 1_000_000)
		must(s.CreatePushConsumer(ctx, jetstream.ConsumerConfig{Durable: "B", DeliverSubject: news.Subject, AckPolicy: jetstream.AckNonePolicy}))
		equal(t, "through a broadcast", sizes(news), "[]")
		e.limit(belowNinety, 1_000_000)
		equal(t, "after a raise", sizes(news), "[100000 100000]")
	})
}

// A dry run chooses a group's member as a real message does.
func TestWhyAvoidsAUsedUpMember(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		node := r.hub(1)
		for _, name := range []string{"a", "b"} {
			e := r.edge(name, plan.Live{Down: "news.>"})
			r.client(e.broker).listen("news.x", "w")
			settle()
			if name == "a" {
				e.limit(usedUp, 0)
			}
		}
		for range 20 {
			equal(t, "the member", node.broker.Account().Explain("news.x").Receivers[0].Name, "b")
		}
	})
}

// No consumer uses up a delivery through an entry while the budget stops all its receivers, on whichever node it runs.
func TestEntriesWaitForTheBudget(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.cluster()
		a, b := r.edge("a", plan.Live{Down: "news.>"}), r.edge("b", plan.Live{Down: "news.>"})
		atA, atB, hub := r.client(a.broker), r.client(b.broker), r.client(r.nodes[0].broker)
		var streams []jetstream.Stream
		for i := range 3 { // the nodes lead one each
			streams = append(streams, hub.fill(fmt.Sprint("J", i), jetstream.LimitsPolicy, 1, 10))
		}
		consume := func(name, group string) {
			settle()
			for _, s := range streams {
				must(s.CreatePushConsumer(ctx, jetstream.ConsumerConfig{Durable: name, DeliverSubject: "news." + name, DeliverGroup: group}))
			}
		}
		expect := func(name, when, want string) {
			t.Helper()
			time.Sleep(2 * recountEvery)
			var delivered []uint64
			for _, s := range streams {
				delivered = append(delivered, must(s.PushConsumer(ctx, name)).CachedInfo().Delivered.Consumer)
			}
			equal(t, name+", "+when, fmt.Sprint(delivered), want)
		}
		a.limit(atNinety, 100_000)
		atA.listen("news.old", "")
		consume("old", "")
		consume("new", "")
		atA.listen("news.new", "")
		expect("old", "stopped", "[0 0 0]")
		expect("new", "stopped", "[0 0 0]")
		atB.listen("news.old", "")
		expect("old", "with a second subscriber", "[1 1 1]")

		b.limit(atNinety, 100_000)
		atA.listen("news.group", "w")
		atB.listen("news.group", "w")
		consume("group", "w")
		expect("group", "all members are stopped", "[0 0 0]")
		b.limit(belowNinety, 1_000_000)
		expect("group", "one member is stopped", "[1 1 1]")
		a.limit(belowNinety, 1_000_000)
		expect("new", "after a raise", "[1 1 1]")
	})
}
