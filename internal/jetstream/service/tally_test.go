package service

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/memstore"
)

// Random records are applied while the number of consumers rises above NotifyEach and falls below
// it again. Each consumer's count of undelivered messages must always match the store. Idle
// consumers are not woken, and deleted ones leave no per-filter counter behind.
func TestTalliesMatchTheStore(t *testing.T) {
	r := loggedReplica(t)
	d := deliveryOf(t, r)
	rnd := rand.New(rand.NewPCG(1, 2))
	filters := []string{``, `"s.a"`, `"s.*"`, `"s.b","s.c"`, `"s.*","*.a"`}
	run := func(cmd []byte) {
		t.Helper()
		if _, err := r.ExecuteLocked(cmd); err != nil {
			t.Fatal(err)
		}
	}
	crowded := map[bool]int{}
	for step := range 5000 {
		name, subj := fmt.Sprint("c", rnd.IntN(2*NotifyEach)), "s."+string(rune('a'+rnd.IntN(3)))
		switch op := rnd.IntN(40); {
		case op < 3:
			cfg := fmt.Appendf(nil, `{"durable_name":%q,"ack_policy":"explicit","filter_subjects":[%s]}`, name, filters[rnd.IntN(len(filters))])
			run((&command.ConsumerCreate{Name: name, Created: 1, Config: cfg}).Append(nil))
		case op < 6:
			run((&command.ConsumerDelete{Name: name}).Append(nil))
		case op < 7:
			run((&command.Purge{Subject: subj}).AppendTo(nil))
		case op < 12:
			run((&command.DeleteMsg{Seq: r.Store.State().Last - rnd.Uint64N(4)}).AppendTo(nil))
		case op < 30:
			run((&command.Publish{Time: 1, Subject: subj}).AppendTo(nil))
		default:
			for rm := r.Machine.Removal(); rm != nil; rm = r.Machine.Removal() {
				run((&command.Sweep{Removal: rm.ID, Remove: 100}).AppendTo(nil))
			}
			d.settle(r.Store.State())
			if m := d.MachineLocked(name); m != nil {
				crowded[len(d.consumers) > NotifyEach]++
				if got, want := m.Info(time.Now()).NumPending, r.Store.NumPending(storage.Filter{Patterns: m.Filter()}, 0); got != want {
					t.Fatalf("step %d: filter %q has %d messages pending, want %d", step, m.Filter(), got, want)
				}
			}
		}
	}
	if crowded[true] < 50 || crowded[false] < 50 {
		t.Errorf("too few checks on one side of NotifyEach: %v", crowded)
	}
	var round pumpRound
	for more := true; more; more = len(round.left) > 0 {
		d.deliver(&round)
	}
	if len(d.active) != 0 {
		t.Errorf("%d idle consumers are active", len(d.active))
	}
	for name := range d.consumers {
		run((&command.ConsumerDelete{Name: name}).Append(nil))
	}
	if n := len(d.tallies.byFilter) + d.tallies.index.Len(); n != 0 {
		t.Errorf("%d tallies and patterns are left", n)
	}
}

// countingStore counts the calls of NumPending, each of which may read a whole backlog.
type countingStore struct {
	storage.Store
	counts int
}

func (s *countingStore) NumPending(f storage.Filter, seq uint64) uint64 {
	s.counts++
	return s.Store.NumPending(f, seq)
}

// Creating or deleting a consumer can take the number of consumers across NotifyEach. That must not
// make the other consumers count their undelivered messages from scratch.
func TestCrossingNotifyEachCountsNothing(t *testing.T) {
	store := &countingStore{Store: memstore.New()}
	r := replicaOn(t, store)
	d := deliveryOf(t, r)
	run := func(cmds ...[]byte) {
		t.Helper()
		for _, cmd := range cmds {
			if _, err := r.ExecuteLocked(cmd); err != nil {
				t.Fatal(err)
			}
		}
		d.settle(store.State())
	}
	create := func(name string) []byte {
		cfg := fmt.Appendf(nil, `{"durable_name":%q,"ack_policy":"explicit","deliver_policy":"new"}`, name)
		return (&command.ConsumerCreate{Name: name, Created: 1, Config: cfg}).Append(nil)
	}
	for i := range NotifyEach {
		run(create(fmt.Sprint("c", i)))
	}
	publish := (&command.Publish{Time: 1, Subject: "s.a"}).AppendTo(nil)
	for _, cross := range [][]byte{create("extra"), (&command.ConsumerDelete{Name: "extra"}).Append(nil)} {
		store.counts = 0
		run(publish, cross, publish)
		for i := range NotifyEach {
			if got, want := d.MachineLocked(fmt.Sprint("c", i)).Info(time.Now()).NumPending, store.State().Msgs; got != want {
				t.Fatalf("%d messages are pending, want %d", got, want)
			}
		}
		if store.counts != 0 {
			t.Errorf("going to %d consumers counts %d backlogs", len(d.consumers), store.counts)
		}
	}
}
