package stream

import (
	"slices"
	"testing"

	"petiole/internal/jetstream/command"
	"petiole/storage/memstore"
)

// The hub remembers the last sequence of each earlier incarnation of an export, across later
// incarnations and restarts.
func TestIngestKeepsPast(t *testing.T) {
	store := memstore.New()
	uid := [16]byte{9}
	var want []command.IncarnationEnd
	m, err := New(unlimited(), uid, store)
	if err != nil {
		t.Fatal(err)
	}
	for inc := uint64(1); inc <= command.PastSize+20; inc++ {
		for _, b := range []batch{
			{inc: inc, base: inc, first: inc, msgs: []uint64{inc}, chain: 1},
			{inc: inc, base: inc, first: inc + 1, msgs: []uint64{inc + 1}, prev: 1, chain: 2},
		} {
			if r := m.Apply(b.command().AppendTo(nil)); r.Err != nil || r.Fatal != nil {
				t.Fatal(r.Err, r.Fatal)
			}
		}
		if got := m.Past("E", uid); !slices.Equal(got, want) {
			t.Fatalf("in incarnation %d: %v, want %v", inc, got, want)
		}
		want = append(want, command.IncarnationEnd{Incarnation: inc, Through: inc + 1})
		want = want[max(0, len(want)-command.PastSize):]
		if inc%50 > 0 {
			continue
		}
		if inc%100 == 0 {
			m.Touch()
		}
		if !store.Freeze(1, m.Changes()) {
			t.Fatal("not frozen")
		}
		m.Saved()
		if err := store.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		if m, err = New(unlimited(), uid, store); err != nil {
			t.Fatal(err)
		}
	}
}
