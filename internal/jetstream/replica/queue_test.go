package replica

import (
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/memstore"
)

// countingStore counts the calls of NumPending and NumIn.
type countingStore struct {
	storage.Store
	counts *int
}

func (s countingStore) NumPending(f storage.Filter, seq uint64) uint64 {
	*s.counts++
	return s.Store.NumPending(f, seq)
}

func (s countingStore) NumIn(f storage.Filter, spans []storage.Span) uint64 {
	*s.counts++
	return s.Store.NumIn(f, spans)
}

// Counting a work queue's undelivered messages stays cheap even if every second message is consumed
// and stays only until a hub has it. That matters because the records of all streams wait for the
// count.
func TestPendingBetweenConsumed(t *testing.T) {
	r := open(t, api.WorkQueuePolicy, memstore.New())
	const msgs = 100
	for i := range msgs {
		apply(t, r, publish([]string{"q.a", "q.b"}[i%2]))
	}
	apply(t, r, (&command.Hold{To: "HUB"}).AppendTo(nil))
	for seq := uint64(1); seq <= msgs; seq += 2 {
		if err := r.Machine.Acked(seq); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.Machine.Acked(50); err != nil { // message 50 lies between two consumed ones, so their ranges merge
		t.Fatal(err)
	}
	for _, tc := range []struct {
		pattern    string
		from, want uint64
	}{{"q.a", 1, 0}, {"q.b", 1, 49}, {"", 1, 49}, {"q.b", 50, 25}, {"", 50, 25}, {"q.b", 51, 25}, {"q.*", 100, 1}} {
		counts := 0
		q := workQueueView{countingStore{r.Store, &counts}, r.Machine}
		if got := q.NumPending(storage.Filter{Patterns: []string{tc.pattern}}, tc.from); got != tc.want || counts > 3 {
			t.Errorf("%q from %d: %d, want %d; counted %d times", tc.pattern, tc.from, got, tc.want, counts)
		}
	}
}
