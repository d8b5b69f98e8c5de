package router_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/node/nodetest"
)

func TestQueue_NodeBehindNeverSaysNotFound(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		r.Kill(2)
		create(r.js(0), "S", 1)
		r.isolate(2)
		r.Restart(2)
		js := r.js(2)
		for _, op := range []string{"STREAM.INFO.S", "STREAM.NAMES", "STREAM.DELETE.S", "CONSUMER.INFO.S.C"} {
			expect(t, js, op, "", 10008)
		}
		r.net.Heal()
		r.Restart(2)
		expect(t, r.js(2), "STREAM.INFO.S", "", 0)
	})
}

func TestQueue_IsolatedLeaderServesNoReads(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		create(r.js(0), "S", 3)
		leader := r.Leader("S")
		js := r.js(leader)
		publish(js, "S", 1)
		r.isolate(leader)
		_, err := js.Conn().Request("$JS.API.DIRECT.GET.S.S", nil, timeout)
		equal(t, "direct get", err, nats.ErrNoResponders)
	})
}

func TestQueue_KeepsOrderThroughAnElection(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		const n = 200
		create(r.js(0), "S", 3)
		leader := r.Leader("S")
		publish(r.js(leader), "S", 10)
		clients := []*nats.Conn{r.js(leader + 1).Conn(), r.js(leader + 2).Conn()}
		var answers []*nats.Subscription
		for _, nc := range clients {
			answers = append(answers, must(nc.SubscribeSync(nats.NewInbox())))
		}
		r.kill(leader)
		for i := range n {
			time.Sleep(2 * time.Millisecond)
			for j, nc := range clients {
				check(nc.PublishRequest("$JS.API.DIRECT.GET.S", answers[j].Subject, fmt.Appendf(nil, `{"seq":%d}`, i%10+1)))
			}
		}
		for _, sub := range answers {
			for i := range n {
				equal(t, "answer", must(sub.NextMsg(timeout)).Header.Get("Nats-Sequence"), i%10+1)
			}
		}
	})
}

func TestQueue_IsBoundedAndBlocksNobody(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		js := r.js(0)
		create(js, "S", 3)
		expect(t, js, "STREAM.CREATE.L", `{"name":"L","placement":{"preferred":"n0"}}`, 0)
		r.kill(1)
		r.kill(2)
		r.net.SetDelay(0) // nats.go holds a mutex while a large write blocks, which would stop the clock

		began, body := time.Now(), []byte(strings.Repeat(" ", 1<<20))
		for range 16 {
			check(js.Conn().Publish("$JS.API.STREAM.INFO.S", body))
		}
		expect(t, js, "STREAM.INFO.S", "", 10167)
		expect(t, js, "STREAM.INFO.L", "", 0)
		equal(t, "answered at once", time.Since(began) < time.Second, true)
		time.Sleep(timeout)
		expect(t, js, "STREAM.INFO.S", "", 10008)
	})
}

func TestQueue_HidesPlannedChanges(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		admin, got := r.js(0), make(chan uint64, 100)
		c := must(create(admin, "S", 1).CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C"}))
		defer must(c.Consume(func(m jetstream.Msg) {
			equal(t, "acknowledgement", m.DoubleAck(ctx), nil)
			got <- seq(m)
		})).Stop()
		publish(admin, "S", 1)
		receive(got, timeout)
		var (
			clients sync.WaitGroup
			done    atomic.Bool
		)
		defer clients.Wait()
		defer done.Store(true)
		for i, m := range r.Nodes {
			js := r.js(i)
			clients.Go(func() {
				for !done.Load() {
					expect(t, js, "CONSUMER.CREATE.S."+m.Name, fmt.Sprintf(`{"stream_name":"S","config":{"durable_name":%q}}`, m.Name), 0)
					expect(t, js, "CONSUMER.INFO.S."+m.Name, "", 0)
					expect(t, js, "CONSUMER.DELETE.S."+m.Name, "", 0)
					expect(t, js, "STREAM.MSG.GET.S", `{"seq":1}`, 0)
				}
			})
		}
		for i, replicas := range []int{3, 0, 0, 0, 0, 2, 0, 0, 1, 3, 0, 0} {
			if replicas == 0 {
				expect(t, admin, "STREAM.LEADER.STEPDOWN.S", "", 0)
			} else {
				expect(t, admin, "STREAM.UPDATE.S", fmt.Sprintf(`{"name":"S","num_replicas":%d}`, replicas), 0)
			}
			publish(admin, "S", 1)
			equal(t, "consumed", receive(got, timeout), i+2)
		}
	})
}
