package plan

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// Duration is a duration as it was typed, such as "7d" or "168h". A plan's hash depends on the spelling.
type Duration string

// DurationOf returns the canonical spelling of d, which is empty for 0.
func DurationOf(d time.Duration) Duration {
	const day = 24 * time.Hour
	switch {
	case d == 0:
		return ""
	case d%day == 0 && d > 0 && d/day <= math.MaxUint16:
		return Duration(fmt.Sprintf("%dd", d/day))
	}
	return Duration(d.String())
}

// Value returns the duration, or 0 if d is empty or malformed.
func (d Duration) Value() time.Duration {
	v, _ := ParseDuration(string(d))
	return v
}

var errDuration = errors.New("accepted: a duration such as 90m, 24h or 7d")

// ParseDuration parses a duration such as "90m", or whole days such as "7d".
func ParseDuration(text string) (time.Duration, error) {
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
