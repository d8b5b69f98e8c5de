package live

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
	"petiole/storage/metadb"
)

// lastValue is a Meta that keeps one value for each bucket.
type lastValue struct{ buckets sync.Map }

func (m *lastValue) Put(bucket string, kvs ...metadb.KV) error {
	m.buckets.Store(bucket, kvs[0])
	return nil
}

func (m *lastValue) ForEach(bucket, _ string, fn func(string, []byte) error) error {
	v, _ := m.buckets.Load(bucket)
	if kv, ok := v.(metadb.KV); ok && (bucket == lastRunBucket || bucket == "live-consumers") {
		return fn(kv.Key, kv.Value)
	}
	return nil
}

// A stopping hub sends its queue. If the line is too slow for that, the edge shows "at least".
func TestHubStops(t *testing.T) {
	for rate, all := range map[int]bool{2000 * kbit: true, 100 * kbit: false} {
		scenario{line: simnet.Line{Rate: rate}, rtt: 40 * time.Millisecond}.on(t, "quic", func(t *testing.T, r *lineRig) {
			node, got := r.nodes[0], counter(r.shop.broker, "cmd.a")
			settle()
			for range 100 {
				node.broker.Account().Publish("shop.cmd.a", "", nil, noise(1000))
			}
			stop, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			node.live.Finish(stop)
			r.must(node.link.Close())
			testwait.Until(t, "the end of the link", func() bool { return !r.shop.link.Status().Connected })
			settle()
			equal(t, "all have arrived, and the doubt", fmt.Sprint(got.Load() == 100, r.shop.live.Status().Entries[2].AtLeast), fmt.Sprint(all, !all))
		})
	}
}

// An edge's next run counts what its stop has lost. After a crash it shows "at least".
func TestEdgeStops(t *testing.T) {
	for how, want := range map[string]string{"in order": "3 0", "on a cut line": "0 3", "by a crash": "0 at least 0"} {
		simulate(t, func(t *testing.T, r *rig) {
			node := r.hub(1)
			r.device, r.meta = linktest.Device(t), &lastValue{}
			e, got := r.shop("s1"), counter(node.broker, "s1.alarm.a")
			settle()
			r.net.SetBlackhole(how != "in order")
			for range 3 {
				e.broker.Account().Publish("alarm.a", "", nil, nil)
			}
			e.live.Finish(ctx)
			r.must(e.link.Close())
			if how != "by a crash" {
				e.live.Save()
			}
			testwait.Until(t, "the end of the link", func() bool { return len(node.live.all()) == 0 })
			r.net.SetBlackhole(false)
			next := r.shop("s1").live.Fleet()[0]
			equal(t, "arrived and dropped "+how, fmt.Sprint(got.Load(), " ", next.DroppedText()), want)
		})
	}
}

// A node cannot count what a broken connection to another node has lost, and says so.
func TestLossesAtAnotherNode(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub(2)
		e := r.shop("s1")
		counter(e.broker, "cmd.a")
		settle()
		old, next := r.nodes[0], r.nodes[1]
		if old.live.Link("", "s1") == nil {
			old, next = next, old
		}
		equal(t, "before", old.live.Links()[0].AtLeast, false)
		r.must(old.link.Close())
		testwait.Until(t, "another node", func() bool { return e.link.Status().Connects == 2 })
		settle()
		entries := next.live.Links()[0].Entries
		equal(t, "up and down", fmt.Sprint(entries[0].AtLeast, entries[1].AtLeast), "false true")
	})
}

// No job goes to a peer that is away, in either direction. Push consumers go on when it returns.
func TestNoDeliveriesWhileAway(t *testing.T) {
	for _, domain := range []string{"hub", "s1"} {
		simulate(t, func(t *testing.T, r *rig) {
			r.rights.Store(permit("{name}.> $JS.API.>", "{name}.>"))
			node := r.single()
			e := r.opened("s1", plan.Live{Up: "alarm.>", Prefix: "s1"}, plan.Live{Down: "cmd.>", Prefix: "s1"})
			counter(node.broker, "s1.alarm.a")
			counter(e.broker, "cmd.a")
			near, far := r.client(node.broker), r.client(e.broker)
			if domain == "s1" {
				near, far = far, near
			}
			near.jobs("J")
			far.waitForJobs(domain, "J", "_INBOX.pull")
			pushed := must(far.SubscribeSync("_INBOX.push"))
			push := must(far.js(domain).CreatePushConsumer(ctx, "J", jetstream.ConsumerConfig{Durable: "P", DeliverSubject: "_INBOX.push"}))
			settle()
			r.net.SetBlackhole(true)
			near.publish("alarm.a", "s1.cmd.a")
			time.Sleep(4 * time.Second)
			near.pending("J", pushed)
			stream := must(near.js("").Stream(ctx, "J"))
			for info := range stream.ListConsumers(ctx).Info() {
				equal(t, "jobs that wait in "+info.Name, info.NumPending, 1)
			}
			r.net.SetBlackhole(false)
			time.Sleep(4 * time.Second)
			equal(t, "jobs from "+push.CachedInfo().Name, near.pending("J", pushed), 2)
		})
	}
}

// A backup through a domain is whole, or ends with an error.
func TestBackupIsWholeOrFails(t *testing.T) {
	for _, c := range []struct {
		name, want string
		miss       int // the number of the chunk that the client does not get
		pause      time.Duration
	}{{"whole", "204", 0, 0}, {"slow", "204", 0, 8 * time.Second}, {"a hole", "500", 2, 0}, {"no end", "408", 4, 0}} {
		simulate(t, func(t *testing.T, r *rig) {
			r.rights.Store(permit("$JS.API.>", ""))
			node, e := r.single(), r.opened("s1")
			must(r.client(e.broker).js("").CreateStream(ctx, jetstream.StreamConfig{Name: "F", Subjects: []string{"F"}}))
			must(r.client(e.broker).js("").Publish(ctx, "F", noise(56<<10)))
			hub := r.client(node.broker)
			sub := must(hub.SubscribeSync("_INBOX.backup"))
			hub.ask("$JS.s1.API.STREAM.SNAPSHOT.F", `{"deliver_subject":"_INBOX.backup"}`)
			m, n := must(sub.NextMsg(time.Second)), 0
			for ; len(m.Data) > 0; m = must(sub.NextMsg(2 * time.Minute)) {
				time.Sleep(c.pause)
				if n++; n != c.miss {
					hub.publish(m.Reply)
				}
			}
			equal(t, c.name, fmt.Sprint(n, " ", m.Header.Get("Status")), "4 "+c.want)
		})
	}
}

// A large message on a slow line holds up the end of the connection until it has arrived.
func TestLeaveWaitsForTheLine(t *testing.T) {
	scenario{line: simnet.Line{Rate: 100 * kbit}, rtt: 40 * time.Millisecond}.on(t, "quic", func(t *testing.T, r *lineRig) {
		got := counter(r.nodes[0].broker, "shop.log.a")
		settle()
		r.shop.broker.Account().Publish("log.a", "", nil, noise(200_000))
		settle()
		r.shop.live.Link().Session().Leave(LeaveTime)
		equal(t, "arrived", got.Load(), 1)
	})
}
