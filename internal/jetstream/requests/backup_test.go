package requests

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/natsformat"
)

func TestRestoredConsumers_ObeyOnlyTheOperatorsLimits(t *testing.T) {
	const allowed = 2
	r := RestoredConsumers{
		Stream: &api.StreamConfig{Name: "S", Replicas: 1, MaxConsumers: 1, ConsumerLimits: api.ConsumerLimits{MaxAckPending: 1}},
		Limits: consumer.Limits{MaxAckPending: 10, MaxRequestBatch: 10},
		Full:   func(n int) bool { return n >= allowed },
	}
	add := func(n, maxAckPending int) (*api.ConsumerConfig, error) {
		return r.Add(&natsformat.Consumer{Name: fmt.Sprint("C", n), Config: fmt.Appendf(nil, `{"ack_policy":"explicit","max_ack_pending":%d}`, maxAckPending)})
	}
	for n, c := range [allowed]struct{ saved, want int }{{100, 10}, {5, 5}} {
		if cfg, err := add(n, c.saved); err != nil || cfg.MaxAckPending != c.want || cfg.MaxRequestBatch != 10 || r.Lowered != n+1 {
			t.Fatalf("got %+v and %v, with %d lowered", cfg, err, r.Lowered)
		}
	}
	if _, err := add(allowed, 1); !errors.Is(err, api.ErrMaximumConsumersLimit) {
		t.Errorf("one more gives %v", err)
	}
}

func TestRestore_MakesAnImportAMirror(t *testing.T) {
	shown := api.ImportConfig("KV_P", "", &api.StreamConfig{
		Name: "KV_P", Mirror: &api.StreamSource{Name: "KV_ORIG"}, AllowMsgTTL: true, SubjectDeleteMarkerTTL: time.Minute,
		AllowMsgCounter: true, AllowAtomicPublish: true, AllowBatchPublish: true, AllowMsgSchedules: true,
	}).Shown()
	body, err := json.Marshal(map[string]any{"config": &shown})
	if err != nil {
		t.Fatal(err)
	}
	cfg, _, err := Restore("KV_P", body)
	if err != nil {
		t.Fatal(err)
	}
	if refused := checkCopy(cfg); refused != nil || cfg.Mirror.Name != "KV_P" || len(cfg.Metadata) > 0 {
		t.Errorf("got %v for %+v, a mirror of %s", refused, cfg, cfg.Mirror.Name)
	}
}
