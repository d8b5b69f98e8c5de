package fleet

import (
	"testing"
	"time"

	"petiole/internal/base/health"
)

// The alarm for a dropped message speaks for the stored ones before it, but not for later ones.
func TestAcknowledgedReuseHidesNoLaterOne(t *testing.T) {
	now := time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC)
	dropped := Count{Msgs: 1, Last: now.Add(-time.Hour)}
	x := Export{To: "SALES", Ledger: &Ledger{Reused: dropped}}
	acks := x.losses(now).Acks()
	for after, want := range map[time.Duration]bool{-time.Minute: false, time.Minute: true} {
		x.Ledger.Renumbered = Count{Msgs: 1, Last: dropped.Last.Add(after)}
		if failing := acks.Apply(x.losses(now)).Failing(); failing.Has(health.ExportReusedID) != want {
			t.Errorf("after %v the check says %v", after, failing)
		}
	}
}
