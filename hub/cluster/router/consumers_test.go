package router_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/nodetest"
)

func TestConsumers_GoOnAcrossStepDowns(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		js := r.js(0)
		s := create(js, "S", 3)
		got := map[string]chan uint64{}
		handler := func(name string) jetstream.MessageHandler {
			ch := make(chan uint64, 100)
			got[name] = ch
			return func(m jetstream.Msg) {
				equal(t, name+" acknowledges", m.DoubleAck(ctx), nil)
				ch <- seq(m)
			}
		}
		pull := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "pull"}))
		defer must(pull.Consume(handler("pull"), jetstream.PullMaxMessages(4))).Stop()
		push := must(s.CreatePushConsumer(ctx, jetstream.ConsumerConfig{Durable: "push", DeliverSubject: "out", FlowControl: true, IdleHeartbeat: time.Second}))
		defer must(push.Consume(handler("push"))).Stop()
		// Read the ordered consumer on this goroutine. It holds a mutex while it resets, and a
		// second goroutine that waited for it would stop the simulated clock.
		ordered := must(must(s.OrderedConsumer(ctx, jetstream.OrderedConsumerConfig{})).Messages())
		defer ordered.Stop()
		volatile := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{MemoryStorage: true, Replicas: 1}))
		equal(t, "followers of a consumer in memory", len(volatile.CachedInfo().Cluster.Replicas), 0)
		for round := range 4 {
			publish(js, "S", 5)
			for i := range 5 {
				equal(t, "ordered", seq(must(ordered.Next(jetstream.NextMaxWait(timeout)))), 5*round+i+1)
				for name, ch := range got {
					equal(t, name, receive(ch, timeout), 5*round+i+1)
				}
			}
			next := r.Nodes[(r.Leader("S")+1)%3].Name
			op := []string{"STREAM.LEADER.STEPDOWN.S", "CONSUMER.LEADER.STEPDOWN.S.pull"}[round%2]
			expect(t, js, op, fmt.Sprintf(`{"placement":{"preferred":%q}}`, next), 0)
			info := must(pull.Info(ctx))
			equal(t, "leader, followers and floor", []any{info.Cluster.Leader, len(info.Cluster.Replicas), info.AckFloor.Stream}, []any{next, 2, 5*round + 5})
		}
	})
}

func TestConsumers_PullAgainWhenTheLeaderDies(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		create(r.js(0), "S", 3)
		leader := r.Leader("S")
		js, got := r.js(leader+1), make(chan jetstream.Msg, 10)
		c := must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C"}))
		defer must(c.Consume(func(m jetstream.Msg) { got <- m })).Stop()
		publish(js, "S", 1)
		first := receive(got, timeout)
		time.Sleep(time.Second)
		r.kill(leader)
		check(first.DoubleAck(ctx)) // this call blocks until the stream has elected a new leader
		publish(js, "S", 1)
		equal(t, "next message", seq(receive(got, time.Second)), 2)
	})
}

func TestBuckets_AcrossStepDowns(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		js := r.js(0)
		kv := must(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "K", Replicas: 3, History: 5}))
		w := must(kv.WatchAll(ctx, jetstream.UpdatesOnly()))
		defer w.Stop()
		for i := range 3 {
			other := must(r.js(i).KeyValue(ctx, "K"))
			rev := must(other.Update(ctx, "key", fmt.Append(nil, i), uint64(i)))
			equal(t, "value", string(must(kv.Get(ctx, "key")).Value()), i)
			equal(t, "history", len(must(other.History(ctx, "key"))), i+1)
			equal(t, "watched", receive(w.Updates(), time.Minute).Revision(), rev)
			expect(t, js, "STREAM.LEADER.STEPDOWN.KV_K", "", 0)
		}
		r.net.SetDelay(0) // nats.go holds a mutex while a large write blocks, which would stop the clock

		blob := bytes.Repeat([]byte("0123456789"), 500_000) // large enough to trigger flow control
		must(must(js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "O", Replicas: 3})).Put(ctx, jetstream.ObjectMeta{Name: "blob"}, bubble.Object(blob)))
		expect(t, js, "STREAM.LEADER.STEPDOWN.OBJ_O", "", 0)
		store := must(r.js(r.Leader("OBJ_O")+1).ObjectStore(ctx, "O"))
		equal(t, "object is whole", bytes.Equal(must(store.GetBytes(ctx, "blob")), blob), true)
	})
}

func TestConsumers_FormerLeadersDeathEndsNoPull(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		js := r.js(0)
		expect(t, js, "STREAM.CREATE.S", `{"name":"S","num_replicas":3,"placement":{"preferred":"n1"}}`, 0)
		must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C"}))
		inbox := must(js.Conn().SubscribeSync("inbox"))
		pull := func() { check(js.Conn().PublishRequest("$JS.API.CONSUMER.MSG.NEXT.S.C", inbox.Subject, nil)) }
		pull()
		expect(t, js, "STREAM.LEADER.STEPDOWN.S", `{"placement":{"preferred":"n2"}}`, 0)
		equal(t, "status", must(inbox.NextMsg(timeout)).Header.Get("Status"), 409)
		pull()
		check(js.Conn().Flush())
		r.kill(1)
		publish(js, "S", 1)
		equal(t, "subject", must(inbox.NextMsg(timeout)).Subject, "S")
	})
}
