package consumer

import (
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// While its count is deferred, a consumer neither delivers nor says that it has no messages.
func TestDeferredCount(t *testing.T) {
	r := newRig(t, "a.1", "b.1", "b.2", "b.3").start(api.ConsumerConfig{Durable: "C", AckPolicy: api.AckExplicit, FilterSubject: "c.*"})
	r.m.DeferCounts(func(storage.Filter, uint64) bool { return true })
	count := func() {
		f, from, _ := r.m.Uncounted()
		r.m.Counted(f, from, r.st.NumPending(f, from))
		r.pump()
	}
	cfg := r.m.Config().Clone()
	cfg.FilterSubject = "b.*"
	r.m.Update(r.now, cfg)
	r.next("in", `{"batch":1,"no_wait":true}`)
	r.want("")
	r.wantSaid("")
	count()
	r.want("in:2")
	if got := r.sink.out[0].ref.Pending; got != 2 {
		t.Errorf("the delivery names %d pending messages, want 2", got)
	}

	r.st.remove(3)
	r.m.MsgsPurged()
	r.remove(4)
	r.next("in", `{"batch":1,"no_wait":true}`)
	count()
	r.wantSaid("in: NATS/1.0 404 No Messages||")
	if r.m.removed != 2 {
		t.Errorf("a mirror would hear of %d removed messages, want 2", r.m.removed)
	}
}
