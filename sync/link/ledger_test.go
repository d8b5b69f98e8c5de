package link

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

// Progress costs no report, because the hub counts what it stores. A loss is reported at once.
func TestLedgerChange(t *testing.T) {
	now := time.Now()
	state := func(stored, sending, dropped uint64) *report {
		l := fleet.Ledger{Stored: stored}
		l.Lost[fleet.Dropped].Add(dropped, now)
		r := &report{Export: 1, Is: &fleet.Export{}, Sending: &sending}
		r.Is.SetLedger(l)
		return r
	}
	for name, c := range map[string]struct {
		was, is *report
		want    int
	}{
		"idle":           {state(5, 5, 3), state(5, 5, 3), same},
		"progress":       {state(15, 5, 0), state(1010, 1000, 0), same},
		"another stream": {state(15, 5, 0), state(15, 0, 0), grave},
		"a first loss":   {state(5, 5, 0), state(5, 5, 1), grave},
		"one more loss":  {state(5, 5, 1000), state(5, 5, 1001), slight},
	} {
		if got := c.is.than(c.was); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}

// The ledger outlasts a restart, finds what went while the edge was stopped, and reaches the hub.
func TestLedgerOverRestart(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream.addN(100, 50)
		r.stream.bad = map[uint64]bool{40: true}
		e := r.edge(t, r.url(), nil)
		until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 100 })
		e.Close()
		r.stream.addN(10, 50)
		for seq := range uint64(103) {
			r.stream.remove(seq + 1)
		}
		r.stream.bad = nil
		e = r.edge(t, r.url(), nil)
		right := func(l fleet.Ledger) bool {
			return l.Stored == 106 && l.Lost[fleet.Dropped].Msgs == 3 && l.Lost[fleet.Damaged].Msgs == 1 && l.Acknowledged() == 110
		}
		until(t, "the edge's ledger", func() bool { return right(e.Status().Exports[0].Ledger) })
		until(t, "the hub's", func() bool {
			all := r.hub.Fleet(time.Now())
			return len(all) == 1 && len(all[0].Exports) == 1 && right(all[0].Exports[0].Counts())
		})
	})
}
