package ingest

import (
	"testing"
	"testing/synctest"
)

// While the leader stores nothing, many exports together get little more room than two, and each gets some.
func TestCrowdedRelayHoldsLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const batch = 90 << 10
		r := &relay{total: newBudget(DefaultTotal / 4)}
		for i := range 50 {
			x, before := &relayed{relay: r, own: newBudget(DefaultPerExport / 2)}, r.total.used()
			go func() {
				for err := error(nil); err == nil; {
					err = takeBoth(t.Context(), x.own, r.total, x.charge(batch), batch)
				}
			}()
			synctest.Wait()
			if got := r.total.used() - before; got < 2*batch || i == 0 && got < x.own.whole-batch {
				t.Errorf("export %d has %d bytes under way", i, got)
			}
		}
		if used := r.total.used(); used > 24<<20 {
			t.Errorf("%d bytes are under way", used)
		}
	})
}
