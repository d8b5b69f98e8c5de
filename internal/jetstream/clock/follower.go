package clock

import (
	"log/slog"
	"time"
)

// replayFor is how long after its first entry a restarted replica expects entries from before the
// restart. Their arrival says nothing about the leader's clock.
const replayFor = 10 * time.Second

// Follower carries a replicated stream's age clock from one leader to the next, whatever their wall
// clocks say. It notes the time in the newest entry, and when that arrived by the monotonic clock.
// A late entry makes messages expire later, never earlier. It is not safe for concurrent use.
type Follower struct {
	Node      *Clock
	Restarted bool // the replica is older than this process

	first   time.Time // when the first entry arrived
	newest  Reading   // zero: none
	arrived time.Time
}

// Observe notes the leader's clocks in an entry that is applied now.
func (f *Follower) Observe(r Reading) {
	now := f.Node.Now()
	if f.first.IsZero() {
		f.first = now
	}
	if f.Restarted && now.Sub(f.first) < replayFor && r.Wall < f.Node.begun.UnixNano() {
		f.newest = Reading{}
		return
	}
	f.newest, f.arrived = r, now
}

// Lead returns the stream's clock for a term of this node. Its Moment equals its age clock. last is
// the latest reading in the stream's state; without an entry, the rule of restarts continues that.
func (f *Follower) Lead(last Reading) *Clock {
	now := f.Node.Now()
	wall, aged := now.UnixNano(), last.Aged
	switch {
	case f.newest != Reading{}:
		aged = max(aged, f.newest.Aged+int64(now.Sub(f.arrived)))
	case last.Aged == 0:
		aged = wall
	case last.Wall < wall:
		aged += int64(f.Node.Since(last.Wall, f.Node.Aged(now)))
	}
	if same := wall + last.Aged - last.Wall; time.Duration(same-aged).Abs() < LeapMin {
		aged = same // the wall clocks agree, so the entry's delay need not count
	}
	c := New(f.Node.read, slog.New(slog.DiscardHandler), func() {}) // the node's clock reports leaps
	c.begun, c.shift = now, time.Duration(aged-wall)
	c.ages.Start(Saved{}, Reading{aged, wall}, wall)
	return c
}
