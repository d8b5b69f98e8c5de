package service

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/broker"
	"petiole/storage/memstore"
)

// When a node gives up a stream's leadership, the stream's service drops its subscriptions and the
// consumers that exist only in memory. It also stops watching deliver subjects for subscribers.
func TestResignLeavesNothing(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	srv, err := broker.New(broker.Options{NoListen: true})
	check(err)
	log := slog.New(slog.DiscardHandler)
	acc := tenant.NewRegistry(srv.Account(), log).Get(broker.GlobalAccount)
	cfg := api.StreamConfig{Name: "S", Subjects: []string{"s"}, Storage: api.MemoryStorage}
	r, err := replica.Open(&replica.Env{SweepSlice: 1}, &catalog.Record{Name: "S", UID: make([]byte, 16), Config: cfg}, memstore.New(), func(int, int64) {})
	check(err)
	env := &Env{Batches: new(Batches), Log: log, Life: lifecycle.New(nil), Clock: clock.New(time.Now, log, func() {}), Async: lifecycle.NewQueue(), Interest: lifecycle.NewQueue()}
	r.Lock()
	s, err := Start(env, r, acc)
	r.Unlock()
	check(err)
	push := api.ConsumerConfig{Name: "C", Durable: "C", DeliverSubject: "d"}
	check(s.Delivery.Put("C", &push, time.Now()))
	c := s.Delivery.consumer("C")
	state := func() [3]bool { return [3]bool{acc.HasInterest("s"), r.Consumers.Len() > 0, c.cancel != nil} }

	r.Lock()
	before := state()
	s.ResignLocked()
	after := state()
	r.Unlock()
	env.Life.Wait() // wait for the delivery goroutine to end
	if before != [3]bool{true, true, true} || after != [3]bool{} {
		t.Errorf("subject, consumer, watch: %v before, %v after", before, after)
	}
	if err := s.Delivery.Put("C", &push, time.Now()); !errors.Is(err, api.ErrClusterNotAvail) {
		t.Errorf("a closed service answers %v", err)
	}
}

func TestRank(t *testing.T) {
	old, later := time.Unix(2e9, 0), time.Unix(2e9+1, 0)
	if rank(later, 0) <= rank(old, 1<<31) || rank(old, 2) <= rank(old, 1) {
		t.Fatal("an older stream or term wins the claim")
	}
}
