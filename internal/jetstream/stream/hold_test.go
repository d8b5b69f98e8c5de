package stream

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

func holdOf(to string, through uint64, rules command.HoldRules, subjects ...string) []byte {
	return (&command.Hold{To: to, Through: through, Rules: rules, Subjects: subjects}).AppendTo(nil)
}

// TestHolds checks which messages a stream keeps for exports, and when it removes them.
func TestHolds(t *testing.T) {
	publish := func(m *Machine, n int) (refused int) {
		for i := range n {
			if apply(t, m, pub(int64(i), fmt.Sprint("s.", i%2), "x")).Refused != nil {
				refused++
			}
		}
		return refused
	}
	want := func(m *Machine, what string, list ...uint64) {
		t.Helper()
		if got := seqs(t, m); !slices.Equal(got, list) {
			t.Errorf("%s: %v, want %v", what, got, list)
		}
	}

	m := newMachine(t, nil)
	apply(t, m, holdOf("A", 0, command.HoldFrees))
	apply(t, m, holdOf("B", 0, 0))
	publish(m, 5)
	apply(t, m, holdOf("A", 4, command.HoldFrees))
	want(m, "one hub of two has them", 1, 2, 3, 4, 5)
	apply(t, m, holdOf("B", 2, 0))
	want(m, "both have some", 3, 4, 5)
	apply(t, m, holdOf("B", 0, command.HoldEnds))
	want(m, "one export is gone", 5)

	m = newMachine(t, func(c *api.StreamConfig) { c.MaxMsgs = 3 })
	apply(t, m, holdOf("A", 0, command.HoldLimits))
	if refused := publish(m, 5); refused != 2 {
		t.Errorf("%d messages are refused by a full stream, want 2", refused)
	}
	want(m, "full", 1, 2, 3)
	apply(t, m, holdOf("A", 1, command.HoldLimits))
	if refused := publish(m, 2); refused != 1 {
		t.Errorf("%d messages are refused with room for one", refused)
	}
	want(m, "full again", 2, 3, 4)

	m = newMachine(t, func(c *api.StreamConfig) { c.MaxMsgs = 3 })
	apply(t, m, holdOf("A", 1, 0, "s.1"))
	publish(m, 7) // the export's subject selects messages 2, 4 and 6
	if n, last := m.Holds().LostBy("A"); n != 2 || last != 4 {
		t.Errorf("%d messages lost, the last is %d; want 2 and 4", n, last)
	}
	want(m, "the oldest are dropped", 5, 6, 7)
	apply(t, m, holdOf("A", 4, 0, "s.1"))
	if n, _ := m.Holds().LostBy("A"); n != 0 {
		t.Errorf("%d messages lost behind what the hub knows of", n)
	}

	m = newMachine(t, func(c *api.StreamConfig) { c.MaxAge = time.Second })
	apply(t, m, holdOf("A", 2, command.HoldLimits))
	publish(m, 4)
	apply(t, m, (&command.Expire{Time: int64(time.Hour), Aged: int64(time.Hour), Below: 5}).AppendTo(nil))
	want(m, "too old", 3, 4)
	if _, ok := m.NextExpiry(); ok {
		t.Error("what a hub lacks is due")
	}
	apply(t, m, holdOf("A", 3, command.HoldLimits))
	if _, ok := m.NextExpiry(); !ok {
		t.Error("what the hub has is not due")
	}
}

// A work queue removes a message once a consumer has acknowledged it and all hubs have it. It does
// not matter which of the two happens first, or whether the server restarts in between.
func TestHeldQueue(t *testing.T) {
	for seed := range uint64(200) {
		rnd := rand.New(rand.NewPCG(seed, 3))
		m := newMachine(t, func(c *api.StreamConfig) { c.Retention = api.WorkQueuePolicy })
		through := map[string]uint64{"A": 0, "B": 0}
		subjects := map[string][]string{"B": {"s.1"}}
		for _, to := range []string{"A", "B"} {
			apply(t, m, holdOf(to, 0, 0, subjects[to]...))
		}
		acked, subject := map[uint64]bool{}, map[uint64]string{}
		for range 100 {
			last := m.store.State().Last
			switch rnd.IntN(4) {
			case 0, 1:
				subject[last+1] = fmt.Sprint("s.", rnd.IntN(3))
				apply(t, m, pub(1, subject[last+1], "x"))
			case 2:
				if seq := 1 + rnd.Uint64N(last+1); seq <= last {
					acked[seq] = true
					apply(t, m, (&command.Acked{Seq: seq}).AppendTo(nil))
				}
			case 3:
				to := []string{"A", "B"}[rnd.IntN(2)]
				through[to] += rnd.Uint64N(last - through[to] + 1)
				r := apply(t, m, holdOf(to, through[to], 0, subjects[to]...))
				for seq := r.Released.First; seq <= r.Released.Last; seq++ { // remove the messages that the export has released, which in production is the replica's job
					if m.Holds().Consumed(seq) {
						if err := m.Acked(seq); err != nil {
							t.Fatal(err)
						}
					}
				}
			}
			if rnd.IntN(10) == 0 {
				m.store.Freeze(storage.LSN(1), m.Changes())
				if err := m.store.Checkpoint(); err != nil {
					t.Fatal(err)
				}
				m.Saved()
				again, err := New(*m.Config(), m.UID(), m.store)
				if err != nil {
					t.Fatal(err)
				}
				m = again
			}
			for seq := uint64(1); seq <= m.store.State().Last; seq++ {
				lacks := seq > through["A"] || seq > through["B"] && subject[seq] == "s.1"
				if has := m.store.Has(seq); has != (lacks || !acked[seq]) || m.Holds().Consumed(seq) != (lacks && acked[seq]) {
					t.Fatalf("seed %d: message %d is there: %v, consumed: %v; a hub lacks it: %v, acknowledged: %v", seed, seq, has, m.Holds().Consumed(seq), lacks, acked[seq])
				}
			}
		}
	}
}
