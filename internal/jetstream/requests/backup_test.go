package requests

import (
	"errors"
	"fmt"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/natsformat"
)

func TestRestoredConsumers_OutliveLoweredLimits(t *testing.T) {
	const allowed = 2
	r := RestoredConsumers{
		Stream: &api.StreamConfig{Name: "S", Replicas: 1}, Limits: consumer.Limits{MaxAckPending: 10, MaxRequestBatch: 10},
		Full: func(n int) bool { return n >= allowed },
	}
	add := func(n, maxAckPending int) (*api.ConsumerConfig, error) {
		return r.Add(&natsformat.Consumer{Name: fmt.Sprint("C", n), Config: fmt.Appendf(nil, `{"ack_policy":"explicit","max_ack_pending":%d}`, maxAckPending)})
	}
	if cfg, err := add(0, 100); err != nil || cfg.MaxAckPending != 100 || cfg.MaxRequestBatch != 0 || r.Exceeding != 1 {
		t.Fatalf("got %+v and %v, with %d beyond the limits", cfg, err, r.Exceeding)
	}
	for n := 1; n < allowed+maxExcessConsumers; n++ {
		if _, err := add(n, 1); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := add(-1, 1); !errors.Is(err, api.ErrMaximumConsumersLimit) || r.Exceeding != 1+maxExcessConsumers {
		t.Errorf("one more gives %v, with %d beyond the limits", err, r.Exceeding)
	}
}
