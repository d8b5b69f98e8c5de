package feed

import (
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"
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
