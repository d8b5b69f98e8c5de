package transfer

import (
	"testing"
	"time"

	"petiole/sync/priority"
	"petiole/sync/transport"
)

func TestMeteredBackoff(t *testing.T) {
	const week = 7 * 24 * time.Hour
	metered := priority.Limits{Allowance: 1}
	usedUp := priority.Limits{Allowance: 1, Stopped: priority.SetOf(transport.UrgencyBulk)}
	for name, c := range map[string]struct {
		limits        priority.Limits
		urgency       transport.Urgency
		failing, want time.Duration
	}{
		"no budget":       {priority.Limits{}, transport.UrgencyBulk, week, 0},
		"high priority":   {usedUp, transport.UrgencyBulkHigh, week, 0},
		"the first retry": {usedUp, transport.UrgencyBulk, 0, 0},
		"an election":     {usedUp, transport.UrgencyBulk, 8 * time.Second, 2 * time.Second},
		"a long refusal":  {metered, transport.UrgencyBulk, week, 30 * time.Minute},
		"used up":         {usedUp, transport.UrgencyBulk, week, 10 * time.Hour},
	} {
		if got := meteredBackoff(c.limits, c.urgency, c.failing, 20); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
