package jetstream

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/storage"
)

// Clients see exact numbers although the counts run in the background.
func TestResponsesAwaitSlowCounts(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	n := startNode(t, dir)
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
	for i := range 12_000 {
		nc.Publish(fmt.Sprintf("s.%d.%d", i%100, i%2), nil)
	}
	must(js.Publish(ctx, "s.end", nil))
	cfg := jetstream.ConsumerConfig{Durable: "C", FilterSubject: "s.*.0", DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 1001}
	if must2(n.e.Stream("S")).replica.Store.CountsQuickly(storage.Filter{Patterns: []string{cfg.FilterSubject}}, cfg.OptStartSeq) {
		t.Fatal("the stream is too small for a slow count")
	}
	check := func(what string, got, want uint64) {
		if got != want {
			t.Errorf("%s: %d messages are pending, want %d", what, got, want)
		}
	}
	s := must(js.Stream(ctx, "S"))
	check("creation", must(s.CreateConsumer(ctx, cfg)).CachedInfo().NumPending, 5500)
	cfg.FilterSubject = "s.*.*"
	check("update", must(s.UpdateConsumer(ctx, cfg)).CachedInfo().NumPending, 11_000)
	if err := s.Purge(ctx, jetstream.WithPurgeSubject("s.7.*")); err != nil {
		t.Fatal(err)
	}
	check("list after a purge", (<-s.ListConsumers(ctx).Info()).NumPending, 10_890)
	n.crash()
	_, js = startNode(t, dir).connect()
	c := must(js.Consumer(ctx, "S", "C"))
	check("info after a start", c.CachedInfo().NumPending, 10_890)
	check("delivery", must(must(c.Next()).Metadata()).NumPending, 10_889)
}
