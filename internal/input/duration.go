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
	within, hours, limited := strings.Cut(text, " ")
	if e.Within, err = plan.ParseDuration(strings.TrimSuffix(within, ",")); err != nil {
		return e, errors.New(`it does not begin with a duration and its unit; write "1h", "1h 08:00-20:00" or "none"`)
	}
	if limited {
		if e.Hours, err = plan.ParseSchedule(hours); err != nil {
			return e, err
		}
	}
	return e, e.Validate()
}
