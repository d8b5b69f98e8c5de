package upkeep

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

func TestChoosePause(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2027, 3, n, 0, 0, 0, 0, time.UTC) }
	now := day(5)
	pause := func(pattern string, from, until int, reason string) fleet.Profile {
		return fleet.Profile{Pattern: pattern, From: day(from), Until: day(until), Signed: fleet.SignOff{Reason: reason}}.At(now)
	}
	holiday, unmet := pause("*", 7, 9, "holiday"), Conflict{Kept: true, Unmet: true}
	for name, c := range map[string]struct {
		present, requested fleet.Profile
		want               Conflict
	}{
		"no pause":          {fleet.Profile{}, holiday, Conflict{}},
		"longer":            {pause("", 1, 14, "refit"), holiday, Conflict{Kept: true}},
		"another pattern":   {pause("y*", 6, 14, "refit"), holiday, Conflict{Kept: true}},
		"ends earlier":      {pause("", 1, 8, "refit"), holiday, unmet},
		"begins later":      {pause("", 20, 25, "refit"), holiday, unmet},
		"endless, unsigned": {fleet.Profile{Paused: true}, holiday, unmet},
		"would not sign":    {pause("", 7, 8, "refit"), pause("*", 1, 9, ""), unmet},
		"covered":           {pause("", 7, 8, "refit"), holiday, Conflict{}},
		"the rest covered":  {pause("", 1, 8, "refit"), pause("*", 5, 9, "holiday"), Conflict{}},
		"corrected":         {pause("*", 1, 14, "holiday"), holiday, Conflict{Ended: "paused until 2027-03-14 00:00"}},
		"named":             {holiday, pause("", 7, 8, ""), Conflict{}},
	} {
		want := c.requested
		if c.want.Kept {
			want = c.present
		}
		if got, conflict := choosePause(c.present, c.requested, now); got != want || conflict != c.want {
			t.Errorf("%s: %+v, %+v", name, got, conflict)
		}
	}
}
