package clock

import (
	"log/slog"
	"time"
)

// Follower carries a replicated stream's age clock, by which messages expire, from one leader to
// the next, whatever their wall clocks show. It keeps the newest clock reading that the stream has
// logged, and the monotonic time at which that reading arrived. If a reading arrives late, messages
// expire later, never earlier. Follower is not safe for concurrent use.
type Follower struct {
	Node *Clock

	newest  int64 // the newest reading of the age clock; 0 if there is none yet
	arrived time.Time
}

// Observe records an age clock reading. The reading comes from a Raft entry that is being applied,
// or from a replica's saved state when it is opened.
func (f *Follower) Observe(aged int64) { f.newest, f.arrived = aged, f.Node.Now() }

// Lead returns the clock that the stream uses while this node leads it. In that clock, Moment (for
// timers) and Aged (for message ages) show the same time. last is the latest clock reading in the
// stream's state.
func (f *Follower) Lead(last Reading) *Clock {
	now := f.Node.Now()
	wall := now.UnixNano()
	aged := wall
	if f.newest != 0 {
		aged = max(last.Aged, f.newest+int64(now.Sub(f.arrived)))
	}
	if same := wall + last.Aged - last.Wall; time.Duration(same-aged).Abs() < MinJump {
		aged = same // this node's wall clock agrees with the previous leader's, so use it; it also covers the time that the entry took to arrive
	}
	c := New(f.Node.read, slog.New(slog.DiscardHandler), func() {}) // no logger is needed: the node's own clock already reports jumps
	c.begun, c.shift = now, time.Duration(aged-wall)
	c.ages.Start(Saved{}, Reading{aged, wall}, wall)
	return c
}

// MinReadingGap is the minimum time between two clock readings that a leader writes to the Raft log
// on account of one pending timeout, such as a message's TTL.
const MinReadingGap = 5 * time.Second

// NextReading returns when a leader should next write the current time to the Raft log, while a
// timeout is pending. The timeout started at since and ends at due. A leader that has just
// restarted continues from the last time in the log, so the interval limits how much a restart can
// extend the timeout.
func NextReading(since, due int64) int64 {
	return since + min(max((due-since)/8, int64(MinReadingGap)), int64(SaveEvery))
}
