package sink

import (
	"slices"
	"time"
)

// maxArrivals bounds the length of a backlog.
const maxArrivals = 512

// backlog remembers when this node first saw the messages that wait, oldest first. Their timestamps
// cannot tell that, because a stream may keep the times of an edge that was away for a week.
type backlog []arrival

// arrival stands for the messages after those of the previous one.
type arrival struct {
	through uint64
	time    time.Time
}

// update returns the backlog for a stream that ends at last, and is written up to written.
func (b backlog) update(written, last uint64, now time.Time) backlog {
	b = slices.DeleteFunc(b, func(a arrival) bool { return a.through <= written })
	switch n := len(b); {
	case last <= written:
		return b[:0]
	case n > 0 && last < b[n-1].through: // the stream was restored
		b = b[:0]
	case n > 0 && (last == b[n-1].through || now.Sub(b[n-1].time) < pollInterval):
		b[n-1].through = last
		return b
	case n == maxArrivals: // merging pairs overstates the later one's wait, and never hides one
		for i := range n / 2 {
			b[i] = arrival{b[2*i+1].through, b[2*i].time}
		}
		b = b[:n/2]
	}
	return append(b, arrival{last, now})
}

// lag returns how long the oldest message has waited.
func (b backlog) lag(now time.Time) time.Duration {
	if len(b) == 0 {
		return 0
	}
	return now.Sub(b[0].time)
}
