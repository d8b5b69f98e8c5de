package jetstream

import (
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
)

func TestUnacknowledged_ListsAConsumerAfterMaxDeliver(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newBackupRig(t, t.TempDir())
		s := r.fill(jetstream.StreamConfig{Name: "S"}, 1, 1)
		c := must(s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "C", MaxDeliver: 1, AckWait: time.Second}))
		m := must(c.Next())
		time.Sleep(time.Minute)
		if got := r.e.Unacknowledged(broker.GlobalAccount); !slices.Equal(got, []string{"S.C"}) {
			t.Errorf("before the late acknowledgement: %q", got)
		}
		must(0, m.DoubleAck(t.Context()))
		if got := r.e.Unacknowledged(broker.GlobalAccount); got != nil {
			t.Errorf("after it: %q", got)
		}
	})
}
