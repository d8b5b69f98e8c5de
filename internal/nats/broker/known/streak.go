package known

import "time"

const (
	// roundLength joins the attempts of a burst, such as those of one start of a program, into one round.
	roundLength = 10 * time.Second
	// minRounds tells a client that keeps trying from a person's slip.
	minRounds = 3
	// longestPause lets a streak cover a client that comes daily.
	longestPause = day + time.Hour
)

// streak follows the repeats of one failure.
type streak struct {
	first, last time.Time     // when its first and its last round began
	pause       time.Duration // before the last round
	counted     int           // rounds
}

// add records a failure, and reports whether it begins a round. The streak begins again after a pause above most.
func (s *streak) add(now time.Time, most time.Duration) bool {
	pause := now.Sub(s.last).Abs()
	switch {
	case pause < roundLength:
		return false
	case pause > most:
		*s = streak{first: now, last: now}
	default:
		s.last, s.pause = now, pause
	}
	return true
}

// established reports whether the failure has repeated often and long enough.
func (s *streak) established() bool {
	return s.counted >= minRounds && s.last.Sub(s.first).Abs() >= grace
}

// lapsed reports whether the next rounds are overdue.
func (s *streak) lapsed(now time.Time) bool { return now.Sub(s.last).Abs() > time.Minute+2*s.pause }
