package live

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
	"petiole/sync/live/lanes"
)

// counter counts the messages on a subject.
func counter(b *broker.Server, subject string) *atomic.Int64 {
	n := new(atomic.Int64)
	must(b.Account().Handle(subject, func(*broker.Msg) { n.Add(1) }))
	return n
}

// An idle line takes all that it can carry in time. Its publisher never waits for a slow line.
func TestBurst(t *testing.T) {
	for rate, all := range map[int]bool{8000 * kbit: true, 400 * kbit: false} {
		scenario{line: simnet.Line{Rate: rate}, rtt: 40 * time.Millisecond}.on(t, "quic", func(t *testing.T, r *lineRig) {
			const count, size = 100, 25_000
			got := counter(r.nodes[0].broker, "shop.log.a")
			settle()
			began := time.Now()
			for range count {
				r.must(r.atEdge.Publish("log.a", noise(size)))
			}
			r.must(r.atEdge.Flush())
			equal(t, "the publisher's wait", time.Since(began), 0)
			time.Sleep(2 * lanes.MaxWait)
			st := r.shop.live.Status().Entries[1]
			equal(t, "arrived and dropped", uint64(got.Load())+st.Dropped, count)
			equal(t, fmt.Sprintf("%d of %d have arrived; all", got.Load(), count), got.Load() == count, all)
		})
	}
}

// A broadcast counts once towards the node's limit.
func TestBroadcastWithinMemory(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		node := r.hub(1)
		node.live.memory.Limit.Store(3 << 20)
		got := []*atomic.Int64{counter(r.shop("s1").broker, "news.a"), counter(r.shop("s2").broker, "news.a")}
		settle()
		for range 20 {
			node.broker.Account().Publish("news.a", "", nil, noise(100<<10))
		}
		time.Sleep(lanes.MaxWait)
		equal(t, "arrived, and in memory", fmt.Sprint(got[0].Load(), got[1].Load(), node.live.memory.Used()), "20 20 0")
	})
}

// A consumer pauses for the one edge that it delivers to. It does not pause for one of two.
func TestConsumerOnADownEntry(t *testing.T) {
	for _, edges := range []int{1, 2} {
		simulate(t, func(t *testing.T, r *rig) {
			const messages = 150
			node := r.single()
			hub, stuck := r.client(node.broker), make(chan struct{})
			s := hub.fill("S", jetstream.LimitsPolicy, messages, 64<<10)
			slow := r.shop("s1").broker
			must(slow.Account().Handle("news.jobs", func(*broker.Msg) { <-stuck }))
			got := counter(slow, "news.>")
			if edges == 2 {
				got = counter(r.shop("s2").broker, "news.jobs")
			}
			settle()
			must(s.CreatePushConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", DeliverSubject: "news.jobs", AckPolicy: jetstream.AckNonePolicy}))
			time.Sleep(3 * lanes.MaxWait)
			equal(t, "paused", must(must(s.PushConsumer(ctx, "C")).Info(ctx)).NumPending > 0, edges == 1)
			equal(t, "dropped", node.live.Links()[0].Dropped > 0, edges == 2)
			close(stuck)
			testwait.Until(t, "all deliveries", func() bool { return got.Load() == messages })
		})
	}
}

// A writer to an imported bucket waits while the line is busy.
func TestBucketWritesWait(t *testing.T) {
	scenario{line: simnet.Line{Rate: 400 * kbit}, rtt: 40 * time.Millisecond}.on(t, "quic", func(t *testing.T, r *lineRig) {
		r.rights.Store(permit("$KV.B.>", ""))
		r.nodes[0].link.Review()
		r.shop.live.Set(&plan.Settings{Imports: []plan.Import{{Stream: "KV_B"}}})
		got := counter(r.nodes[0].broker, "$KV.B.a")
		settle()
		go func() {
			p := r.shop.broker.Account().NewPublisherFor(&broker.ClientInfo{})
			for range 20 { // they need twice as long as a live message may wait
				p.Publish("$JS.hub.API.$KV.B.a", "", nil, noise(25_000))
			}
		}()
		time.Sleep(4 * lanes.MaxWait)
		equal(t, "writes at the hub", got.Load(), 20)
	})
}

// Deliveries and an export of high priority share the line.
func TestDeliveriesShareTheLine(t *testing.T) {
	sc := scenario{line: simnet.Line{Rate: 256 * kbit}, rtt: 100 * time.Millisecond, backlog: 2 << 20, priorities: []plan.Priority{plan.High}}
	sc.on(t, "quic tcp", func(t *testing.T, r *lineRig) {
		r.shop.live.Set(&plan.Settings{Manage: true})
		must(r.atEdge.Subscribe("$JS.API.DIRECT.GET.S", func(m *nats.Msg) {
			for range 300 {
				r.must(m.Respond(noise(2000)))
			}
		}))
		got := counter(r.nodes[0].broker, "_INBOX.a")
		time.Sleep(2 * time.Second)
		r.must(r.atHub.PublishRequest("$JS.shop.API.DIRECT.GET.S", "_INBOX.a", []byte(`{"batch":300}`)))
		before := r.stored(0)
		time.Sleep(10 * time.Second)
		if delivered, exported := int(got.Load())*2000, r.stored(0)-before; min(delivered, exported) < 10*256*kbit/4 {
			t.Errorf("%d bytes were delivered and %d exported", delivered, exported)
		}
	})
}
