package plan

import (
	"errors"
	"strings"
	"time"
)

// maxLinger is the longest time for which exports may collect messages.
const maxLinger = time.Minute

// MaxSyncDelay bounds the wait of a lingering record for its commit. It leaves the disk time to finish within a second.
const MaxSyncDelay = 950 * time.Millisecond

var errLinger = errors.New(`linger has to be a duration of at most one minute; write "1s", or "0s" to send at once`)

// ParseLinger parses a duration such as "1s", and returns its canonical spelling. That is empty for "0s" and "none".
func ParseLinger(text string) (Duration, error) {
	if strings.EqualFold(text, "none") {
		return "", nil
	}
	d, err := ParseDuration(text)
	if err != nil || d < 0 || d > maxLinger {
		return "", errLinger
	}
	return DurationOf(d), nil
}

func (p *Plan) validateLinger() (err error) {
	if p.Linger != "" {
		_, err = ParseLinger(string(p.Linger))
	}
	return err
}
