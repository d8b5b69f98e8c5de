package imports

import (
	"testing"
	"testing/synctest"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
)

// sourceHub creates a stream at the edge with one source at the hub.
func (r *rig) sourceHub(name, origin, filter string) *jetstream.Stream {
	must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: name, Sources: []*natsjs.StreamSource{{Name: origin, Domain: "hub", FilterSubject: filter}}}))
	st, _ := r.edge.engine.StreamOf(accounts.Global, name)
	return st
}

// Linked copies count what a burst removes, but no sequence that their origin never had.
func TestLinkedCopiesCountMisses(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.permit("S", "PART")
		r.stream(natsjs.StreamConfig{MaxMsgs: 3})
		must(r.hub.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "PART", Mirror: &natsjs.StreamSource{Name: "S", FilterSubject: "s.a"}}))
		all, filtered, part := r.sourceHub("ALL", "S", ""), r.sourceHub("FILTERED", "S", "s.a"), r.sourceHub("OF_PART", "PART", "")
		r.connect()
		for _, subj := range []string{"s.a", "s.b", "s.b", "s.b", "s.b", "s.a"} {
			r.publish(subj)
			time.Sleep(time.Second)
		}
		for _, st := range []*jetstream.Stream{all, filtered, part} {
			equal(t, "misses of "+st.Name(), st.Copies()[0].Missed+st.Copies()[0].Unseen, 0)
		}
		for burst := range uint64(2) {
			r.publish("s.a") // it is sent at once, and the feeds' pause begins
			synctest.Wait()
			r.publish("s.a", "s.a", "s.a", "s.a", "s.a")
			time.Sleep(time.Second)
			equal(t, "missed", all.Copies()[0].Missed, 2*burst+2)
			equal(t, "missed within a filter", filtered.Copies()[0].Unseen, 2*burst+2)
		}
		equal(t, "the report", r.edgeFeeds.FailingCopy(),
			"ALL, which has missed 4 messages that S at $JS.hub.API removed first: raise the limits there if the copy needs all")
	})
}
