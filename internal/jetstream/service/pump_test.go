package service

import (
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/broker"
	"petiole/storage"
	"petiole/storage/memstore"
)

// slowSearches is a store that caches nothing, and whose searches last until the gate is closed.
type slowSearches struct {
	storage.Store
	gate chan struct{}
}

func (*slowSearches) TryNext(storage.Filter, uint64) (storage.Message, error) {
	return storage.Message{}, storage.ErrSlow
}

func (s *slowSearches) LoadNext(f storage.Filter, seq uint64) (storage.Message, error) {
	if !f.All() {
		<-s.gate
	}
	return s.Store.LoadNext(f, seq)
}

// Records are applied during a consumer's search, and a pull with no_wait waits for the result.
func TestSlowSearchesLeaveTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &slowSearches{memstore.New(), make(chan struct{})}
		r := replicaOn(t, store)
		d := deliveryOf(t, r)
		d.env.Async = lifecycle.NewQueue()
		go d.pump()
		defer close(d.wake)
		locked := func(do func()) {
			r.Lock()
			do()
			r.Unlock()
			synctest.Wait()
		}
		apply := func(cmd []byte) {
			locked(func() {
				if _, err := r.ExecuteLocked(cmd); err != nil {
					t.Error(err)
				}
				d.settle(store.State())
			})
		}
		publish := func(subject string) { apply((&command.Publish{Time: 1, Subject: subject}).AppendTo(nil)) }
		publish("s.a")
		publish("s.b")
		apply((&command.ConsumerCreate{Name: "c", Created: 1, Config: []byte(`{"durable_name":"c","ack_policy":"none","mem_storage":true,"filter_subject":"*.b"}`)}).Append(nil))
		delivered := 0
		if _, err := d.acc.Handle("inbox", func(*broker.Msg) { delivered++ }); err != nil {
			t.Fatal(err)
		}
		c := d.consumers["c"]
		locked(func() {
			d.input(c, func(now time.Time) { c.m.Next(now, "inbox", []byte(`{"batch":2,"no_wait":true}`)) })
		})
		publish("s.a")
		publish("s.b")
		close(store.gate)
		synctest.Wait()
		if delivered != 2 {
			t.Errorf("the pull got %d messages, want 2", delivered)
		}
	})
}
