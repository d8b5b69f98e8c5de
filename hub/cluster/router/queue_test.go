package router_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/nodetest"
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

// A pull request or acknowledgement must be queued as long as an earlier one is, to stay in order.
// A steady supply of them must not keep the queue from ever draining.
func TestQueue_FlowsDoNotStayQueued(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		must(create(r.js(0), "S", 3).CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C"}))
		next := (r.Leader("S") + 1) % 3
		js := r.js(next)
		var (
			client sync.WaitGroup
			done   atomic.Bool
		)
		defer client.Wait()
		defer done.Store(true)
		client.Go(func() {
			for ; !done.Load(); time.Sleep(delay / 2) {
				for _, subject := range []string{"$JS.FC.S.C.x", "$JS.ACK.S.GONE.1.1.1.1.0", "$JS.API.DIRECT.GET.S.S"} {
					check(js.Conn().Publish(subject, nil))
				}
			}
		})
		expect(t, js, "STREAM.LEADER.STEPDOWN.S", fmt.Sprintf(`{"placement":{"preferred":"n%d"}}`, next), 0)
		time.Sleep(100 * delay)
		began := time.Now()
		m := must(js.Conn().Request("$JS.API.CONSUMER.MSG.NEXT.S.C", []byte(`{"batch":1,"no_wait":true}`), timeout))
		equal(t, "status and time", []any{m.Header.Get("Status"), time.Since(began)}, []any{404, 2 * delay})
	})
}

// The leader is cut off at each step of deleting a message. The request must not be executed a
// second time, which would respond with an error although the message was deleted.
func TestQueue_NeverRepeatsAChange(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		const steps = 6
		s := create(r.js(0), "S", 3)
		publish(r.js(0), "S", steps)
		for step := range steps {
			leader := r.Leader("S")
			js := r.js(leader)
			time.AfterFunc(time.Duration(step)*delay+delay/2, func() { r.isolate(leader) })
			time.AfterFunc(2500*time.Millisecond, r.net.Heal)
			m, err := js.Conn().Request("$JS.API.STREAM.MSG.DELETE.S", fmt.Appendf(nil, `{"seq":%d}`, step+1), timeout)
			time.Sleep(timeout)
			if err == nil { // check the outcome only if there was a response; without one, either outcome is allowed
				_, err = s.GetMsg(ctx, uint64(step+1))
				equal(t, "deleted after "+string(m.Data), errors.Is(err, jetstream.ErrMsgNotFound), strings.Contains(string(m.Data), `"success":true`))
			}
		}
	})
}
