package imports

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/lifecycle"
)

// listen returns a signal for each filter of the hub's stream S.
func (r *rig) listen(filters ...string) (signals []lifecycle.Signal) {
	st, _ := r.hub.engine.Stream("S")
	s := r.hubFeeds.acquire(st)
	for _, filter := range filters {
		changed := lifecycle.NewSignal()
		s.subscribe(filter, changed) // it ends with the stream
		signals = append(signals, changed)
	}
	return signals
}

// raised lowers the signals, and returns the indexes of those that were raised.
func raised(signals []lifecycle.Signal) (indexes []int) {
	synctest.Wait()
	for i, s := range signals {
		if len(s) > 0 {
			indexes = append(indexes, i)
		}
		s.Clear()
	}
	return indexes
}

func TestChangeWakesAtOnceTheFeedsThatItConcerns(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		s := r.stream(natsjs.StreamConfig{})
		r.publish("s.a.1", "s.a.2", "s.b.1", "s.b.2", "s.b.3")
		signals := r.listen(everything, "s.a.*", "s.b.*")
		for _, c := range []struct {
			name   string
			change func()
			want   string
		}{
			{"a message", func() { r.publish("s.a.3") }, "[0 1]"},
			{"a message for nobody", func() { r.publish("s.c") }, "[0]"},
			{"a removal", func() { check(s.DeleteMsg(r.ctx, 3)) }, "[0 2]"},
			{"the purge of a subject", func() { check(s.Purge(r.ctx, natsjs.WithPurgeSubject("s.a.1"))) }, "[0 1]"},
			{"a purge by pattern", func() { check(s.Purge(r.ctx, natsjs.WithPurgeSubject("s.*.2"))) }, "[0 1 2]"},
			{"a consumer", func() { must(s.CreateConsumer(r.ctx, natsjs.ConsumerConfig{Durable: "C"})) }, "[]"},
			{"a setting", func() {
				cfg := s.CachedInfo().Config
				cfg.MaxMsgs = 100
				must(r.hub.js.UpdateStream(r.ctx, cfg))
			}, "[0 1 2]"},
		} {
			time.Sleep(time.Second)
			raised(signals)
			c.change()
			equal(t, "woken by "+c.name, fmt.Sprint(raised(signals)), c.want)
		}
	})
}

func TestLargeAudienceIsWokenAtItsPace(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		signals := r.listen(make([]string, 1000)...)
		r.publish("s.a")
		equal(t, "woken by the first change", len(raised(signals)), 1000)
		r.publish("s.a", "s.a")
		equal(t, "woken by the next ones", len(raised(signals)), 0)
		time.Sleep(wakePace.Most)
		equal(t, "woken after the pause", len(raised(signals)), 1000)
	})
}
