package clock

import (
	"log/slog"
	"time"
)

// Follower carries a replicated stream's age clock from one leader to the next, whatever their wall
// clocks say. It notes the stream's newest reading, and when that arrived by the monotonic clock.
// A late reading makes messages expire later, never earlier. It is not safe for concurrent use.
type Follower struct {
	Node *Clock

	newest  int64 // by the age clock; 0: the stream has no time yet
	arrived time.Time
}

// Observe notes the age clock of an entry that is applied now, or of a state that is opened now.
func (f *Follower) Observe(aged int64) { f.newest, f.arrived = aged, f.Node.Now() }

// Lead returns the stream's clock for a term of this node. Its Moment equals its age clock. last is
// the latest reading in the stream's state.
func (f *Follower) Lead(last Reading) *Clock {
	now := f.Node.Now()
	wall := now.UnixNano()
	aged := wall
	if f.newest != 0 {
		aged = max(last.Aged, f.newest+int64(now.Sub(f.arrived)))
	}
	if same := wall + last.Aged - last.Wall; time.Duration(same-aged).Abs() < MinJump {
		aged = same // the wall clocks agree, so the entry's delay need not count
	}
	c := New(f.Node.read, slog.New(slog.DiscardHandler), func() {}) // the node's clock reports leaps
	c.begun, c.shift = now, time.Duration(aged-wall)
	c.ages.Start(Saved{}, Reading{aged, wall}, wall)
	return c
}

// MinReadingGap is the least time between two readings that a leader logs for the same wait.
const MinReadingGap = 5 * time.Second

// NextReading returns when a leader logs the time during a wait that lasts from since until due.
// The gap bounds how much of the wait a restarted successor can miss.
func NextReading(since, due int64) int64 {
	return since + min(max((due-since)/8, int64(MinReadingGap)), int64(SaveEvery))
}
