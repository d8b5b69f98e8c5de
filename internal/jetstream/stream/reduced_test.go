package stream

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// Checkpoints save the state that the records have built. A repeated record has no effect, and a lost
// one shows until the next reset.
func TestReducedRecords(t *testing.T) {
	m, random := newMachine(t, nil), rand.New(rand.NewPCG(1, 1))
	want, disk := ReducerState{Values: map[string][]byte{}}, map[string][]byte{}
	for i := range uint64(500) {
		if random.IntN(20) == 0 {
			want.Step, want.Incomplete = want.Step+1, true
		}
		want.Step++
		kv := storage.KV{Key: fmt.Sprint(random.IntN(4)), Value: make([]byte, random.IntN(3))}
		c := command.Reduced{Step: want.Step, Reset: random.IntN(10) == 0, State: []storage.KV{kv}}
		c.Msgs = []storage.Message{{Subject: "a", Header: header("Nats-Rollup", "all", "Nats-Msg-Id", "same")}}
		if c.Reset {
			want.Values, want.Incomplete = map[string][]byte{}, false
		}
		want.Values[kv.Key] = kv.Value
		if len(kv.Value) == 0 {
			delete(want.Values, kv.Key)
		}
		first, again := apply(t, m, c.AppendTo(nil)), apply(t, m, c.AppendTo(nil))
		if msgs := m.store.State().Msgs; first.Err != nil || again.Err == nil || msgs != i+1 {
			t.Fatalf("record %d: %v, then %v; %d messages", i, first.Err, again.Err, msgs)
		}
		if random.IntN(5) > 0 {
			continue
		}
		for _, kv := range m.Changes() {
			disk[kv.Key] = kv.Value
		}
		m.Saved()
		var loaded reducer
		for key, value := range disk {
			loaded.restore(key, value)
		}
		if fmt.Sprint(loaded.ReducerState) != fmt.Sprint(want) {
			t.Fatalf("record %d: loaded %v, want %v", i, loaded.ReducerState, want)
		}
	}
}
