package service

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/memstore"
)

// slowCounts is a store whose counts last until the gate is closed.
type slowCounts struct {
	countingStore
	gate chan struct{}
}

func (*slowCounts) CountsQuickly(storage.Filter, uint64) bool { return false }

func (s *slowCounts) Count(ctx context.Context, f storage.Filter, seq uint64) func() (uint64, bool) {
	finish := s.Store.Count(ctx, f, seq)
	<-s.gate
	return finish
}

// No cause of a recount counts under the stream's lock. Records are applied meanwhile, also those that
// outdate the running count, and the result is exact.
func TestSlowCountsLeaveTheLock(t *testing.T) {
	put := func(name, filter string) []byte {
		cfg := fmt.Appendf(nil, `{"durable_name":%q,"ack_policy":"explicit","filter_subject":%q}`, name, filter)
		return (&command.ConsumerCreate{Name: name, Created: 1, Config: cfg}).Append(nil)
	}
	reset := func(seq uint64) []byte {
		return (&command.ConsumerEvent{Kind: command.KindConsumerReset, Name: "c", Seq: seq}).Append(nil)
	}
	a, b := (&command.Publish{Time: 1, Subject: "s.a"}).AppendTo(nil), (&command.Publish{Time: 1, Subject: "s.b"}).AppendTo(nil)
	for _, others := range []int{0, NotifyEach} {
		synctest.Test(t, func(t *testing.T) {
			store := &slowCounts{Store: memstore.New()}
			r := replicaOn(t, store)
			r.Machine.SetRemovalBatch(100)
			d := deliveryOf(t, r)
			apply := func(cmds ...[]byte) {
				for _, cmd := range cmds {
					r.Lock()
					if _, err := r.ExecuteLocked(cmd); err != nil {
						t.Fatal(err)
					}
					d.settle(store.State())
					r.Unlock()
					synctest.Wait()
				}
			}
			check := func(what string, want uint64, cmds ...[]byte) {
				store.gate = make(chan struct{})
				apply(cmds...)
				waited := d.Counting()
				close(store.gate)
				err := d.AwaitCount("")
				synctest.Wait()
				if got := d.MachineLocked("c").Info(time.Now()).NumPending; err != nil || got != want || !waited || store.counts > 0 {
					t.Fatalf("%s: %d pending, want %d; %v; waited: %v; %d counts under the lock", what, got, want, err, waited, store.counts)
				}
			}
			for i := range others {
				apply(put(fmt.Sprint("o", i), "s.b"))
			}
			check("creation", 3, a, b, a, b, put("c", "*.a"), a)
			check("two filters", 6, put("c", "*.b"), b, put("c", "s.*"))
			check("two resets", 5, reset(5), a, reset(3))
			check("purge", 4, (&command.Purge{Subject: "*.b"}).AppendTo(nil), b)
			check("full purge", 1, reset(1), (&command.Purge{}).AppendTo(nil), a)

			store.gate = make(chan struct{})
			apply(reset(1))
			d.closed, d.refusal = true, api.ErrClusterNotAvail
			time.AfterFunc(time.Second, func() { close(store.gate) })
			if err := d.AwaitCount("c"); !errors.Is(err, api.ErrClusterNotAvail) {
				t.Errorf("a closed service answers %v", err)
			}
		})
	}
}
