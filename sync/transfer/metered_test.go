package transfer

import (
	"testing"
	"time"

	"petiole/sync/transport"
	"petiole/sync/priority"
)

func TestMeteredBackoff(t *testing.T) {
	const week = 7 * 24 * time.Hour
	metered := priority.Limits{Allowance: 1}
	usedUp := priority.Limits{Allowance: 1, Stopped: priority.SetOf(carrier.UrgencyBulk)}
	for name, c := range map[string]struct {
		limits        priority.Limits
		urgency       carrier.Urgency
		failing, want time.Duration
	}{
		"no budget":       {priority.Limits{}, carrier.UrgencyBulk, week, 0},
		"high priority":   {usedUp, carrier.UrgencyBulkHigh, week, 0},
		"the first retry": {usedUp, carrier.UrgencyBulk, 0, 0},
		"an election":     {usedUp, carrier.UrgencyBulk, 8 * time.Second, 2 * time.Second},
		"a long refusal":  {metered, carrier.UrgencyBulk, week, 30 * time.Minute},
		"used up":         {usedUp, carrier.UrgencyBulk, week, 10 * time.Hour},
	} {
		if got := meteredBackoff(c.limits, c.urgency, c.failing, 20); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
