package gateway_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"petiole/hub/gateway"
	"petiole/internal/broker"
)

func TestBlockedStreamDelaysNothingElse(t *testing.T) {
	simulate(t, []string{"a1"}, func(t *testing.T, w *world) {
		a, b := w.nodes["a1"], w.start("b1", func(o *gateway.Options) { o.MaxPending = 1 << 20 })
		blocked, release := context.WithCancel(t.Context())
		defer release()
		var got atomic.Int32
		b.acc.Claim("blocked", "BLOCKED", 1, func(*broker.Msg) {
			<-blocked.Done()
			got.Add(1)
		})
		b.claim("other", "OTHER")
		b.answer("line", "core")
		pass(3 * time.Second)
		for range 100 {
			a.acc.Publish("blocked", "", nil, make([]byte, 50<<10))
		}
		equal(t, a.ask("line", "other")+a.ask("line", "core"), "b1b1")
		release()
		rest()
		equal(t, got.Load() > 20 && got.Load() < 40, true, "between once and twice MaxPending are kept", got.Load())
	})
}
