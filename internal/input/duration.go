package input

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"petiole/internal/fleet/plan"
)

var errDuration = errors.New("accepted: a duration such as 90m, 24h or 7d")

// Duration parses a duration such as "90m", or whole days such as "7d".
func Duration(text string) (time.Duration, error) {
	if n, ok := strings.CutSuffix(text, "d"); ok {
		days, err := strconv.ParseUint(n, 10, 16)
		if err != nil {
			return 0, errDuration
		}
		return time.Duration(days) * 24 * time.Hour, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, errDuration
	}
	return d, nil
}

// DurationFlag is the value of a flag that [Duration] parses.
type DurationFlag time.Duration

// Type names the value in the help.
func (d *DurationFlag) Type() string { return "duration" }

func (d *DurationFlag) String() string { return time.Duration(*d).String() }

// Set parses text.
func (d *DurationFlag) Set(text string) error {
	v, err := Duration(text)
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
	if e.Within, err = Duration(strings.TrimSuffix(within, ",")); err != nil {
		return e, errors.New(`it does not begin with a duration and its unit; write "1h", "1h 08:00-20:00" or "none"`)
	}
	if limited {
		if e.Hours, err = plan.ParseSchedule(hours); err != nil {
			return e, err
		}
	}
	return e, e.Validate()
}
