package input

import (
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
