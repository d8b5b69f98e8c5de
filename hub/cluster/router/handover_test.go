package router_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/nodetest"
)

// Workers on all nodes fetch jobs from a consumer while the stream's leader changes. Each job is
// delivered once, and no acknowledgement is lost.
func TestHandOver_RepeatsNothing(t *testing.T) {
	const jobs = 300
	for _, maxDeliver := range []int{1, -1} {
		t.Run(fmt.Sprint(maxDeliver), func(t *testing.T) {
			run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
				js := r.js(0)
				s := must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Replicas: 3, Retention: jetstream.WorkQueuePolicy}))
				for range jobs {
					must(js.PublishAsync("S", []byte("job")))
				}
				receive(js.PublishAsyncComplete(), timeout)
				must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", MaxDeliver: maxDeliver, AckWait: time.Hour}))
				got := make(chan string, 2*jobs)
				var workers sync.WaitGroup
				for i := range 3 {
					nc := r.Connect(i)
					inbox := must(nc.SubscribeSync(nats.NewInbox()))
					workers.Go(func() {
						for range 2 * jobs {
							check(nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT.S.C", inbox.Subject, nil))
							m, err := inbox.NextMsg(timeout)
							if err != nil {
								return
							}
							if meta, err := m.Metadata(); err == nil {
								got <- fmt.Sprint(meta.Sequence.Stream)
								time.Sleep(3 * delay)
								check(m.Ack())
							}
						}
					})
				}
				for range 6 {
					time.Sleep(20 * delay)
					expect(t, js, "CONSUMER.LEADER.STEPDOWN.S.C", "", 0)
				}
				equal(t, "the step-downs have met jobs", len(got) < jobs, true)
				workers.Wait()
				close(got)
				deliveries, distinct := len(got), map[string]bool{}
				for seq := range got {
					distinct[seq] = true
				}
				equal(t, "deliveries, jobs and messages left", []any{deliveries, len(distinct), must(s.Info(ctx)).State.Msgs}, []any{jobs, jobs, 0})
			})
		})
	}
}

// Acknowledgements that reach a leader while it is stopping wait there, and are then forwarded to
// the new leader.
func TestHandOver_StopLosesNoAcknowledgement(t *testing.T) {
	const jobs = 200
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		s := create(r.js(0), "S", 3)
		leader := r.Leader("S")
		js := r.js((leader + 1) % 3)
		for range jobs {
			must(js.PublishAsync("S", nil))
		}
		receive(js.PublishAsyncComplete(), timeout)
		must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckWait: time.Hour}))
		c := must(js.Consumer(ctx, "S", "C"))
		var delivered []jetstream.Msg
		for m := range must(c.Fetch(jobs)).Messages() {
			delivered = append(delivered, m)
		}
		var worker sync.WaitGroup
		worker.Go(func() {
			for _, m := range delivered {
				check(m.Ack())
				time.Sleep(delay / 4)
			}
		})
		time.Sleep(5 * delay)
		r.Stop(leader)
		worker.Wait()
		time.Sleep(timeout)
		equal(t, "delivered and unacknowledged", []any{len(delivered), must(c.Info(ctx)).NumAckPending}, []any{jobs, 0})
	})
}

func TestHandOver_KeepsDurableConsumerInMemory(t *testing.T) {
	for _, replicas := range []int{3, 1} {
		t.Run(fmt.Sprint(replicas), func(t *testing.T) {
			run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
				js := r.js(0)
				c := must(create(js, "S", replicas).CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", MemoryStorage: true}))
				publish(js, "S", 2)
				check(must(c.Next()).DoubleAck(ctx))
				must(js.UpdateStream(ctx, jetstream.StreamConfig{Name: "S", Replicas: 3, AllowDirect: true}))
				time.Sleep(timeout) // wait for the new replicas to catch up
				expect(t, js, "STREAM.LEADER.STEPDOWN.S", "", 0)
				equal(t, "next message and followers", []any{seq(must(c.Next())), len(must(c.Info(ctx)).Cluster.Replicas)}, []any{2, 2})
			})
		})
	}
}

// A balancing tool requests a step-down for each consumer in turn, and names the cluster and a
// server. That must not move the stream's leader.
func TestHandOver_BalancingConsumersMovesNothing(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		js := r.js(0)
		s := create(js, "S", 3)
		leader, cluster := r.Leader("S"), s.CachedInfo().Cluster.Name
		placement := func(cluster, node string) string {
			return fmt.Sprintf(`{"placement":{"cluster":%q,"preferred":%q}}`, cluster, node)
		}
		for _, n := range r.Nodes {
			must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: n.Name}))
		}
		for _, n := range r.Nodes {
			expect(t, js, "CONSUMER.LEADER.STEPDOWN.S."+n.Name, placement(cluster, n.Name), 0)
			equal(t, "leader", r.Leader("S"), leader)
		}
		expect(t, js, "CONSUMER.LEADER.STEPDOWN.S.n0", placement(cluster, "unknown"), 10005)
		expect(t, js, "CONSUMER.LEADER.STEPDOWN.S.n0", placement("", r.Nodes[(leader+1)%3].Name), 0)
		equal(t, "leader after an operator's step-down", r.Leader("S"), (leader+1)%3)
	})
}
