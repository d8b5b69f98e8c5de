package sources

import (
	"testing"
	"time"

	"petiole/internal/fleet/plan"
)

func TestCensusWaitsForThreeMessages(t *testing.T) {
	midnight := time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC)
	for each, want := range map[plan.ExpectEach]int{"": -1, "1h": 4, "1h 06:00-22:00": 10, "4h 08:00-16:00": 3*24 + 12} {
		c, first := New(each.Value(), nil).Census(), -1
		for hour := 100; hour >= 0; hour-- {
			if c.Settled(midnight, midnight.Add(time.Duration(hour)*time.Hour)) {
				first = hour
			}
		}
		if first != want {
			t.Errorf("%q is settled after %d hours, want %d", each, first, want)
		}
	}
}
