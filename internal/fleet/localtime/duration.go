package localtime

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"time"
)

var errDuration = errors.New("accepted: a duration such as 90m, 24h or 7d")

// ParseDuration reads a duration such as "90m", whole days such as "7d", or whole weeks such as "2w". A day has 24 hours.
func ParseDuration(text string) (time.Duration, error) {
	if number, ok := strings.CutSuffix(text, "d"); ok {
		return wholeDays(number, 1)
	}
	if number, ok := strings.CutSuffix(text, "w"); ok {
		return wholeDays(number, 7)
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, errDuration
	}
	return d, nil
}

func wholeDays(number string, daysEach uint64) (time.Duration, error) {
	n, err := strconv.ParseUint(number, 10, 16)
	if err != nil || n*daysEach > math.MaxUint16 {
		return 0, errDuration
	}
	return time.Duration(n*daysEach) * 24 * time.Hour, nil
}
