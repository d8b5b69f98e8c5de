package book

import (
	"time"

	"petiole/internal/fleet"
)

// A wrong clock loses nothing, but can put rows on the wrong day. A small error needs no gap if the hub has
// watched it, and no midnight was near. The alarm of the clock remains.

const (
	// minDrift is the smallest error that explains a report of wrong times. The edge's limit is a minute, and the
	// hub measures less exactly.
	minDrift = 55 * time.Second
	maxDrift = 15 * time.Minute
)

// drift is the largest error of a computer's clock that the hub has seen since the last answered question.
type drift struct {
	worst time.Duration
	seen  time.Time
}

// watchClock notes how far the computer's clock is ahead.
func (l *Line) watchClock(now time.Time, ahead time.Duration) {
	if ahead.Abs() >= l.drift.worst || l.drift.seen.Before(l.Rest.Answered) {
		l.drift = drift{ahead.Abs(), now}
	}
}

// keepsDay reports whether the messages since the last answered question have times on their own day, both at the
// hub and at the edge.
func (l *Line) keepsDay(now time.Time, e *fleet.Edge) bool {
	since, off := l.Rest.Answered, l.drift.worst
	sameDay := func(zone *time.Location) bool {
		return since.Add(-off).In(zone).Format(time.DateOnly) == now.Add(off).In(zone).Format(time.DateOnly)
	}
	watched := !since.Before(l.Connected)
	small := off >= minDrift && off <= maxDrift
	return watched && small && sameDay(time.Local) && sameDay(time.FixedZone("", e.Zone))
}
