package tracker

import (
	"sync"
	"time"

	"petiole/internal/base/retry"
)

// scanPace spaces out the scans of a large fleet, because each visits every edge.
// A report does not wait for a scan. Only the completeness logs and the stored records do.
var scanPace = retry.Pace{Least: scanInterval, PerItem: 6 * time.Millisecond, Most: 5 * scanInterval}

// hurryFor is how long a question for fresh marks makes every tick a scan. Its caller expects the answers by then.
const hurryFor = 10 * time.Second

// scanSchedule says at which ticks the tracker scans. It is safe for concurrent use.
type scanSchedule struct {
	mu      sync.Mutex
	skipped int // ticks since the last scan
	asked   time.Time
}

// hurry records a question for fresh marks.
func (s *scanSchedule) hurry(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked = now
}

// tick reports whether a fleet of that size is to be scanned now.
func (s *scanSchedule) tick(now time.Time, edges int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.skipped++
	paused := time.Duration(s.skipped) * scanInterval
	due := paused >= scanPace.Pause(edges) || now.Sub(s.asked) < hurryFor
	if due {
		s.skipped = 0
	}
	return due
}
