package tracker

import (
	"testing"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// Only a count of the current month is remembered, and returned.
func TestForgottenUse(t *testing.T) {
	var e entry
	month := func(n int) string { return noon.AddDate(0, n, 0).Format(fleet.MonthLayout) }
	for _, step := range []struct {
		now    int // months after noon
		month  string
		used   plan.Volume
		forgot bool
	}{
		{0, month(0), 500, false},
		{0, month(0), 100, true},
		{0, month(-1), 900, true},
		{0, month(0), 500, false},
		{1, month(0), 600, false}, // the edge has not yet begun the new month
		{1, month(1), 10, false},
	} {
		now, is := noon.AddDate(0, step.now, 0), edge("shop", 0)
		is.Online = true
		is.Budget = &fleet.Budget{Monthly: 1000, Month: step.month, Used: step.used}
		e.observe(now, &is)
		if forgotUse(now, &e.edge) != step.forgot {
			t.Errorf("%+v: the hub remembers %+v", step, e.edge.MostUsed)
		}
	}
}
