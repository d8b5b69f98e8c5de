package plan

import (
	"time"

	"petiole/internal/fleet/localtime"
)

// Days is a set of weekdays in canonical form, such as "Mon-Wed,Sat". The zero value is every day.
type Days string

// ParseDays returns the canonical form of what [localtime.ParseDays] reads.
func ParseDays(text string) (Days, error) {
	days, err := localtime.ParseDays(text)
	if err != nil || days == localtime.EveryDay {
		return "", err
	}
	return Days(days.String()), nil
}

// has reports whether the set has the day of t.
func (d Days) has(t time.Time) bool {
	if d == "" {
		return true
	}
	days, _ := localtime.ParseDays(string(d)) // Expect.Validate has checked it
	return days.Has(t.Weekday())
}
