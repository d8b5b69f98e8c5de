package sink

import "time"

// A stream's timestamps never decrease, so they stand still while the edge's clock is behind the latest of them.
// This file notices what that does to rows. It does no I/O.

const (
	// The time stands still if it moves less than minStep while the hub's moves minPause.
	minStep, minPause = time.Millisecond, 500 * time.Millisecond
	farAhead          = time.Minute
)

var (
	stuckAhead = warning{Clock, "all have the same time in the future, because the edge's clock was once ahead, and timestamps never decrease: " +
		"query them by the column `stored`, or by the header Edge-Clock if they have it; " +
		"correct that clock, and new rows get the right time, unless the edge's stream is a mirror or has sources or schedules"}
	reusedPlace = warning{PossibleGap, "have a possible gap: the edge seems to have been restored while its clock was behind, " +
		"so new messages that equal older ones got no row; take them from the hub's stream, and correct that clock"}
)

// followClock compares a row with the previous one of its stream.
func (m *streamPosition) followClock(r *Row) warning {
	at := &r.Place
	switch {
	case at.Seq <= m.Seq:
		// An edge that resends begins at an earlier time. A source gives many messages one time.
		if at.Time == m.Time && at.Seq > m.First && at.source == "" && !at.relayed {
			return reusedPlace
		}
	case r.Time.Sub(time.Unix(0, m.Time)).Abs() >= minStep || r.Time.Sub(r.Stored) < farAhead:
		m.stood = 0
	case !m.stored.IsZero() && r.Stored.Sub(m.stored) >= minPause:
		m.stood++
		if m.stood > 1 { // a broken link may part any two messages
			return stuckAhead
		}
	}
	return warning{}
}
