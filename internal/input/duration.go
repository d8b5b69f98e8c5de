package input

import (
	"errors"
	"strings"
	"time"

	"petiole/internal/fleet/plan"
)

// DurationFlag is the value of a flag that [plan.ParseDuration] parses.
type DurationFlag time.Duration

// Type names the value in the help.
func (d *DurationFlag) Type() string { return "duration" }

func (d *DurationFlag) String() string { return time.Duration(*d).String() }

// Set parses text.
func (d *DurationFlag) Set(text string) error {
	v, err := plan.ParseDuration(text)
	*d = DurationFlag(v)
	return err
}

// Expect parses a duration, which hours may follow: "1h", or "1h 08:00-20:00". "none" gives the zero
// value.
func Expect(text string) (e plan.Expect, err error) {
	if text = strings.TrimSpace(text); strings.EqualFold(text, "none") {
		return e, nil
	}
	within, rest, _ := strings.Cut(text, " ")
	if e.Within, err = plan.ParseDuration(strings.TrimSuffix(within, ",")); err != nil {
		return e, errors.New(`it does not begin with a duration and its unit; write "1h", "1h 08:00-20:00" or "none"`)
	}
	hours := strings.TrimLeftFunc(rest, func(r rune) bool { return r < '0' || r > '9' })
	if days := strings.Trim(strings.TrimSuffix(rest, hours), " ,"); days != "" && !strings.EqualFold(days, "none") {
		if e.Days, err = plan.ParseDays(days); err != nil {
			return e, err
		}
	}
	if hours != "" {
		if e.Hours, err = plan.ParseSchedule(hours); err != nil {
			return e, err
		}
	}
	return e, e.Validate()
}
