package live

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/sync/live/domain"
	"petiole/sync/live/lanes"
	"petiole/sync/priority"
	"petiole/sync/transport"
)

// The limits of a small monthly budget: below 90 %, from there on, and when it is used up.
var (
	belowNinety = priority.Limits{Allowance: 60_000}
	atNinety    = priority.Limits{Allowance: 60_000, Stopped: priority.SetOf(transport.UrgencyBulk, transport.UrgencyBulkLow)}
	usedUp      = priority.Limits{Allowance: 60_000, Stopped: atNinety.Stopped | priority.SetOf(transport.UrgencyLive)}
)

// limit gives the edge's connection the limits and the bytes that are left of the month.
func (e *edgeNode) limit(limits priority.Limits, left int64) {
	w := e.live.Link().s.Window()
	w.Enable()
	w.SetLeft(left)
	w.SetLimits(limits)
	settle()
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	must(rand.Read(b))
	return b
}

// sizes returns the sizes of the messages that have come for sub.
func sizes(sub *nats.Subscription) string {
	var list []int
	for m, err := sub.NextMsg(time.Second); err == nil; m, err = sub.NextMsg(time.Second) {
		list = append(list, len(m.Data))
	}
	return fmt.Sprint(list)
}

func TestQueuedWritesFailWithTheBudget(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e, hub, shop := r.importing("jobs.>")
		r.imports(e, "JOBS")
		e.limit(belowNinety, 200_000)
		contains(t, "a write that does not fit", shop.ask("jobs.a", string(randomBytes(500_000))), lanes.RefusedNoRoom)
		contains(t, "a small one after it", shop.ask("jobs.a", "x"), `"seq":1`)

		slow := atNinety
		slow.Rate = 10_000
		e.limit(priority.Limits{Rate: slow.Rate}, 0)
		r.must(shop.Publish("jobs.a", randomBytes(40_000))) // it keeps the writer busy
		settle()
		answers := must(shop.SubscribeSync("answers"))
		for range 5 {
			r.must(shop.PublishRequest("jobs.a", "answers", []byte("x")))
		}
		settle()
		e.limit(slow, 200_000)
		for range 5 {
			contains(t, "a queued write", string(must(answers.NextMsg(time.Minute)).Data), lanes.RefusedStopped)
		}
		e.limit(priority.Limits{}, 0)
		equal(t, "stored after a raise", hub.stored("JOBS"), 2)
	})
}

func TestLargeDeliveryPausesOnlyItsConsumer(t *testing.T) {
	for _, domain := range []string{"hub", "s1"} {
		t.Run(domain, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				r.rights.Store(permit("$JS.API.>", ""))
				hub := r.single()
				e := r.opened("s1")
				near, far, status := r.client(e.broker), r.client(hub.broker), e.live.Link().status
				if domain == "hub" {
					near, far, status = far, near, hub.live.all()[0].status
				}
				e.limit(belowNinety, 200_000)
				consume := func(name string, sizes ...int) *nats.Subscription {
					must(near.js("").CreateStream(ctx, jetstream.StreamConfig{Name: name}))
					for _, n := range sizes {
						must(near.js("").Publish(ctx, name, randomBytes(n)))
					}
					sub := must(far.SubscribeSync("_INBOX." + name))
					must(far.js(domain).CreatePushConsumer(ctx, name, jetstream.ConsumerConfig{Durable: "C", DeliverSubject: sub.Subject, AckPolicy: jetstream.AckNonePolicy}))
					return sub
				}
				large := consume("LARGE", 1, 500_000, 2)
				equal(t, "before the large message", sizes(large), "[1]")
				equal(t, "another consumer", sizes(consume("SMALL", 3, 4)), "[3 4]")
				equal(t, "the status", status().Stopped, lanes.StoppedParked)

				e.limit(belowNinety, 2_000_000)
				time.Sleep(lanes.MaxWait)
				equal(t, "after a raise", sizes(large), "[500000 2]")
				equal(t, "the status then", status().Stopped, "")
				equal(t, "dropped", status().Dropped, 0)
			})
		})
	}
}

func TestWatcherIsSilentWhileDeliveriesStop(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.rights.Store(permit("$JS.API.>", ""))
		hub, e := r.client(r.single().broker), r.opened("s1")
		edge := r.client(e.broker)
		edge.SetErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}) // it misses heartbeats
		kv := must(hub.js("").CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "B"}))
		w := must(must(edge.js("hub").KeyValue(ctx, "B")).WatchAll(t.Context(), jetstream.UpdatesOnly()))
		for _, limits := range []priority.Limits{atNinety, usedUp} {
			e.limit(limits, 100_000)
			time.Sleep(time.Minute)
			before := e.live.Status().Sent
			time.Sleep(time.Minute)
			equal(t, "requests in a minute", e.live.Status().Sent-before, 0)
		}
		contains(t, "a new consumer", edge.ask("$JS.hub.API.CONSUMER.CREATE.KV_B", `{"stream_name":"KV_B","config":{}}`), domain.RefusedConsumer)
		must(kv.PutString(ctx, "k", "v"))
		e.limit(belowNinety, 1_000_000)
		select {
		case entry := <-w.Updates():
			equal(t, "the watcher has got the key", entry != nil && entry.Key() == "k", true)
		case <-time.After(time.Minute):
			t.Error("the watcher does not go on after a raise")
		}
	})
}

func TestHighPriorityPassesAUsedUpBudget(t *testing.T) {
	for _, direction := range []string{"up", "down"} {
		t.Run(direction, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				r.mqtt = true
				r.rights.Store(permit("a.> b.> $O.>", "a.> b.> $O.>"))
				entry := func(subject string, p plan.Priority) plan.Live {
					if direction == "up" {
						return plan.Live{Up: subject, Priority: p}
					}
					return plan.Live{Down: subject, Priority: p}
				}
				from := r.single().broker
				e := r.edge("s1", entry("a.>", ""), entry("b.>", plan.High), entry("$O.F.>", plan.High))
				to, why := e.broker, func(subj string) string { c, _ := e.live.Link().Incoming(subj); return c.Stopped }
				if direction == "up" {
					from, to, why = to, from, func(subj string) string { return e.live.Link().Outgoing(subj, true).Stopped }
				}
				near, far := r.client(from), r.client(to)
				must(far.Subscribe("b.deliver", func(m *nats.Msg) { r.must(m.Ack()) }))
				settle()
				e.limit(usedUp, 0)

				s := near.fill("S", jetstream.LimitsPolicy, 3, 1)
				c := must(s.CreatePushConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", DeliverSubject: "b.deliver"}))
				settle()
				equal(t, "acknowledged", must(c.Info(ctx)).AckFloor.Stream, 3)
				equal(t, "why no object", why("$O.F.C.x"), lanes.DropObjectsStopped)

				retain(r.dial(from, packet.V5, mqtttest.Connect{}), "a/x=1", "b/x=1")
				equal(t, "retained", r.state(to, "+/x"), "b/x=1")
				e.limit(belowNinety, 1_000_000)
				equal(t, "retained after a raise", r.state(to, "+/x"), "a/x=1 b/x=1")
			})
		})
	}
}

func TestSmallMessagesCountAtTheirSize(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		hub := r.client(r.single().broker)
		e := r.edge("s1", plan.Live{Up: "a", Prefix: "s1"})
		got, shop := must(hub.SubscribeSync("s1.a")), r.client(e.broker)
		settle()
		e.limit(belowNinety, 1)
		for range 3000 {
			r.must(shop.Publish("a", []byte("42")))
		}
		time.Sleep(time.Second)
		n, _, _ := got.Pending()
		equal(t, "arrived", n, 3000)
	})
}

func TestSlowLineDeliversNothingStale(t *testing.T) {
	sc := thinLine
	sc.backlog, sc.rtt, sc.limits.Rate = 0, 40*time.Millisecond, 8*kbit
	sc.on(t, "quic tcp", func(t *testing.T, r *lineRig) {
		got := must(r.atEdge.SubscribeSync("cmd.x"))
		time.Sleep(lanes.MaxWait)
		for range 600 {
			r.must(r.atHub.Publish("shop.cmd.x", randomBytes(100)))
		}
		time.Sleep(2 * lanes.MaxWait)
		early, _, _ := got.Pending()
		time.Sleep(time.Minute)
		if all, _, _ := got.Pending(); early == 0 || all != early {
			t.Errorf("%d commands have arrived within 10 s, and %d later", early, all-early)
		}
	})
}

func TestPriorityEditKeepsTheOrder(t *testing.T) {
	sc := thinLine
	sc.backlog, sc.rtt, sc.line.Rate = 0, 40*time.Millisecond, 1000*kbit
	sc.on(t, "quic tcp", func(t *testing.T, r *lineRig) {
		sent := 0
		for _, p := range []plan.Priority{plan.High, ""} {
			sub := must(r.atHub.SubscribeSync("shop.log.x"))
			publish := func(n int) {
				for range n {
					sent++
					r.must(r.atEdge.Publish("log.x", fmt.Appendf(randomBytes(100), "%08d", sent)))
				}
				r.must(r.atEdge.Flush())
			}
			settle()
			publish(2000)
			r.shop.live.Set(&plan.Settings{Live: []plan.Live{{Up: "log.>", Prefix: "shop", Priority: p}}})
			publish(10)
			var got []int
			for range 2010 {
				got = append(got, must(strconv.Atoi(string(must(sub.NextMsg(time.Minute)).Data[100:]))))
			}
			equal(t, "in order", slices.IsSorted(got), true)
			r.must(sub.Unsubscribe())
		}
	})
}
