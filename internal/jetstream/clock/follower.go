package clock

import (
	"log/slog"
	"time"
)

// Follower carries a replicated stream's age clock from one leader to the next, independently of
// their wall clocks. It keeps the stream's newest reading and the monotonic time of its arrival. A
// late reading makes messages expire later, never earlier. Follower is not safe for concurrent use.
type Follower struct {
	Node *Clock

	newest  int64 // the newest reading of the age clock; 0 if there is none yet
	arrived time.Time
}

// Observe records the age clock's reading in an entry that is being applied, or in a state that is
// being opened.
func (f *Follower) Observe(aged int64) { f.newest, f.arrived = aged, f.Node.Now() }

// Lead returns the clock that the stream uses while this node leads it. In that clock, timers
// (Moment) and message ages use the same time. last is the latest clock reading in the stream's
// state.
func (f *Follower) Lead(last Reading) *Clock {
	now := f.Node.Now()
	wall := now.UnixNano()
	aged := wall
	if f.newest != 0 {
		aged = max(last.Aged, f.newest+int64(now.Sub(f.arrived)))
	}
	if same := wall + last.Aged - last.Wall; time.Duration(same-aged).Abs() < MinJump {
		aged = same // the wall clocks agree, so ignore the entry's transit time
	}
	c := New(f.Node.read, slog.New(slog.DiscardHandler), func() {}) // no logger is needed: the node's own clock already reports jumps
	c.begun, c.shift = now, time.Duration(aged-wall)
	c.ages.Start(Saved{}, Reading{aged, wall}, wall)
	return c
}

// MinReadingGap is the minimum time between two clock readings that a leader logs while one
// timeout, such as a message's TTL, is pending.
const MinReadingGap = 5 * time.Second

// NextReading returns when a leader should next log the time, while a timeout that started at since
// and ends at due is pending. A new leader that has restarted continues from the last logged time,
// so the interval limits how much the timeout is extended.
func NextReading(since, due int64) int64 {
	return since + min(max((due-since)/8, int64(MinReadingGap)), int64(SaveEvery))
}
