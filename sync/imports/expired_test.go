package imports

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
)

// An import counts the unfinished messages that the hub's limits remove.
func TestExpiredMessagesAreReported(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{MaxMsgs: 3})
		r.imports("S")
		r.connect()
		lostAfter := func(subjects ...string) uint64 {
			r.publish(subjects...)
			time.Sleep(time.Second)
			r.await(Current, "")
			return r.edgeFeeds.Status()[0].Lost
		}
		lostAfter("s.a", "s.a", "s.a")
		equal(t, "without a consumer", lostAfter("s.a", "s.a", "s.a", "s.a"), 0)
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
		must(r.fetch("C", 1, true))
		equal(t, "a finished message", lostAfter("s.a"), 0)
		equal(t, "two unfinished ones", lostAfter("s.a", "s.a"), 2)
		r.disconnect()
		r.publish("s.a", "s.a", "s.a", "s.a")
		r.connect()
		equal(t, "three more, and one that has never arrived", lostAfter(), 6)
	})
}

// Messages that expire during an outage count, whatever the consumer's filter and the kind of the hub's stream.
func TestUnseenExpiryIsReported(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{MaxMsgs: 2})
		for _, cfg := range []natsjs.StreamConfig{
			{Name: "TTL", Subjects: []string{"t"}, MaxMsgs: 2, AllowMsgTTL: true},
			{Name: "ALL", MaxMsgs: 2, Mirror: &natsjs.StreamSource{Name: "S"}},
			{Name: "PART", MaxMsgs: 2, Mirror: &natsjs.StreamSource{Name: "S", FilterSubject: "s.b"}},
		} {
			must(r.hub.js.CreateStream(r.ctx, cfg))
		}
		names := []string{"S", "TTL", "ALL", "PART"}
		r.permit(names...)
		r.imports(names...)
		r.connect()
		time.Sleep(5 * time.Second)
		for _, name := range names {
			must(r.edge.js.CreateConsumer(r.ctx, name, natsjs.ConsumerConfig{Durable: "C", FilterSubjects: []string{"s.>", "t"}}))
		}
		r.disconnect()
		r.publish("s.a", "s.a", "s.a", "s.a", "s.b", "t", "t", "t", "t", "t")
		r.connect()
		time.Sleep(5 * time.Second)
		for i, want := range []uint64{3, 3, 3, 0} {
			equal(t, "lost of "+names[i], r.edgeFeeds.Status()[i].Lost, want)
		}
	})
}

// A rebuild counts the unfinished messages that the hub's limits have removed meanwhile.
func TestRebuildReportsExpiry(t *testing.T) {
	for _, c := range []struct {
		before plan.Import
		more   int
		lost   uint64
	}{
		{plan.Import{Stream: "S", Filter: "s.*"}, 0, 0},
		{plan.Import{Stream: "S", Filter: "s.*"}, 13, 11},
		{plan.Import{Stream: "S", MaxBytes: 5_000}, 6, 4},
	} {
		simulate(t, func(t *testing.T, r *rig) {
			r.stream(natsjs.StreamConfig{MaxMsgs: 10})
			r.fill("s.%d", 1, 10)
			r.imports(c.before.String())
			r.connect()
			r.await(Current, "")
			must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
			must(r.fetch("C", 2, true))
			r.disconnect()
			r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{c.before}})
			time.Sleep(time.Second)
			r.fill("s.%d", 1, c.more)
			r.imports("S")
			r.connect()
			r.awaitEqual("S")
			equal(t, "lost", r.edgeFeeds.Status()[0].Lost, c.lost)
		})
	}
}

// An import reports that a restored stream with a source may repeat processed messages.
func TestRepeatsAreReported(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "IN", Subjects: []string{"in"}}))
		r.stream(natsjs.StreamConfig{Sources: []*natsjs.StreamSource{{Name: "IN"}}})
		r.publish("s.a")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		backup := r.image(r.hub.dir)
		r.publish("in", "in", "in")
		r.expect("S", "1= 2= 3= 4=")
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
		must(r.fetch("C", 3, true))
		r.restoreHub(backup)
		r.expect("S", "1=")
		st := r.edgeFeeds.Status()[0]
		equal(t, "repeats and losses", [2]uint64{st.Repeats, st.Lost}, [2]uint64{2, 1})
	})
}

// The readers of a hub's mirror wait while it is filled again, and then repeat nothing.
func TestReadersAwaitARecreatedMirror(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		// The mirror's requests reach S only while the test passes them on.
		pass := func() *nats.Subscription {
			return must(r.hub.nc.Subscribe("far.>", func(m *nats.Msg) {
				check(r.hub.nc.PublishMsg(&nats.Msg{Subject: "$JS.API" + m.Subject[len("far"):], Reply: m.Reply, Header: m.Header, Data: m.Data}))
			}))
		}
		mirror := natsjs.StreamConfig{Name: "M", Mirror: &natsjs.StreamSource{Name: "S", External: &natsjs.ExternalStream{APIPrefix: "far"}}}
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1", "s.a=2")
		route := pass()
		must(r.hub.js.CreateStream(r.ctx, mirror))
		must(r.hub.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "NEAR", Sources: []*natsjs.StreamSource{{Name: "M"}}}))
		r.permit("M")
		r.imports("M")
		r.sourceHub("FAR", "M", "")
		r.connect()
		r.expect("M", "1=1 2=2")
		r.expect("FAR", "1=1 2=2")
		must(r.edge.js.CreateConsumer(r.ctx, "M", natsjs.ConsumerConfig{Durable: "C"}))
		fetch := func() (n int) {
			for m := range must(must(r.edge.js.Consumer(r.ctx, "M", "C")).FetchNoWait(9)).Messages() {
				check(m.DoubleAck(r.ctx))
				n++
			}
			return n
		}
		equal(t, "delivered", fetch(), 2)

		check(route.Unsubscribe())
		check(r.hub.js.DeleteStream(r.ctx, "M"))
		must(r.hub.js.CreateStream(r.ctx, mirror))
		r.await(Offline, "has not caught up")
		r.publish("s.a=3")
		pass()
		r.expect("M", "1=1 2=2 3=3")
		r.expect("FAR", "1=1 2=2 3=3")
		time.Sleep(5 * time.Second)
		equal(t, "the hub's source", listing(r.hub.messages("NEAR")), "1=1 2=2 3=3")
		equal(t, "delivered afterwards", fetch(), 1)
	})
}
