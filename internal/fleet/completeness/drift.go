package completeness

import (
	"time"

	"petiole/internal/fleet"
)

// A wrong clock loses nothing, but can put rows on the wrong day. A small error needs no gap if no midnight was near
// the messages. The hub knows their times from its links and their backlogs, so a night without either does not count.
// The alarm of the clock remains.

const (
	// minDrift is the smallest error that explains a report of wrong times. The edge's limit is a minute, and the
	// hub measures less exactly.
	minDrift = 55 * time.Second
	maxDrift = 15 * time.Minute
	// arrivalMargin widens the times of a backlog, which are corrected only by whole minutes.
	arrivalMargin = time.Minute
)

// drift is what the hub has seen of a computer's clock since the last answered question. It is not saved.
type drift struct {
	worst    time.Duration // the largest error
	seen     time.Time     // when it had that error
	midnight bool          // a message may lie near a midnight, or beyond one
	recalled bool
}

// recallDrift judges the links that precede the loading of the log. Only a stop or closed hours tell when they have ended.
func (l *Line) recallDrift(now time.Time, e *fleet.Edge) {
	d := &l.drift
	if !d.recalled && !l.Connected.IsZero() {
		unwatched := Interval{l.Hours.Answered, now}
		if !l.Stopped.IsZero() || !l.Hours.Until.IsZero() {
			unwatched.Until = l.Seen
		}
		d.midnight = nearMidnight(unwatched, maxDrift, e)
	}
	d.recalled = true
}

// watchClock notes the error of the computer's clock, and the times of the messages that its link may have brought.
func (l *Line) watchClock(now time.Time, e *fleet.Edge, rows []*fleet.Export) {
	d, answered := &l.drift, l.Hours.Answered
	if e.Clock.Abs() >= d.worst || d.seen.Before(answered) {
		d.worst, d.seen = e.Clock.Abs(), now
	}
	stored := Interval{fleet.Later(answered, l.Connected), now}
	for _, x := range rows {
		if backlog := x.Arrivals; backlog.Msgs > 0 && answered.Before(l.Connected) {
			stored = stored.Join(Interval{backlog.First.Add(-arrivalMargin), backlog.Last.Add(arrivalMargin)})
		}
	}
	d.midnight = d.midnight || nearMidnight(stored, d.worst, e)
}

// nearMidnight reports whether an interval and a margin around it have two days, at the hub or at the edge.
func nearMidnight(v Interval, margin time.Duration, e *fleet.Edge) bool {
	first, last := v.Since.Add(-margin), v.Until.Add(margin)
	twoDays := func(zone *time.Location) bool {
		return first.In(zone).Format(time.DateOnly) != last.In(zone).Format(time.DateOnly)
	}
	return twoDays(time.Local) || twoDays(time.FixedZone("", e.Zone))
}

// keepsDay reports whether the messages since the last answered question have times on their own day.
func (d *drift) keepsDay() bool { return d.worst >= minDrift && d.worst <= maxDrift && !d.midnight }
