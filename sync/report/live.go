package report

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/internal/display"
)

// The hub itself counts the live messages that cross the link, and knows which live subjects it
// refuses. So an edge reports only the live subjects that are off or have dropped messages at its
// end.

// maxLive bounds the number of live subjects in a report.
const maxLive = 8

// troubled returns the live subjects that are off or have dropped messages, without the counts that
// the hub already has. If there are too many, it keeps those with the latest drops.
func troubled(all []fleet.Live) (list []fleet.Live) {
	for _, l := range all {
		if l.Problem() != "" || l.Dropped > 0 || l.AtLeast {
			l.Refused = bounded(l.Refused)
			l.Stopped = bounded(l.Stopped)
			l.DropReason = bounded(l.DropReason)
			l.Msgs = 0
			l.Waiting = 0
			l.DroppedLast = l.DroppedLast.Truncate(time.Second).UTC()
			list = append(list, l)
		}
	}
	if len(list) > maxLive { // sort only if some must be left out, because a changed order would trigger a report
		slices.SortStableFunc(list, func(a, b fleet.Live) int {
			return b.DroppedLast.Truncate(time.Minute).Compare(a.DroppedLast.Truncate(time.Minute))
		})
	}
	return list[:min(len(list), maxLive)]
}

// liveChange returns how urgently a change of the live subjects' status must be reported. Dropped
// messages are urgent when the drops begin, and once a minute while they continue.
func liveChange(was, is []fleet.Live) (how int) {
	if len(was) != len(is) {
		return urgent
	}
	for i := range is {
		switch a, b := &was[i], &is[i]; {
		case !a.Is(b), a.Problem() != b.Problem(), b.DroppedLast.Sub(a.DroppedLast).Abs() > time.Minute:
			return urgent
		case a.Dropped != b.Dropped, a.AtLeast != b.AtLeast:
			how = minor
		}
	}
	return how
}

// acceptLive limits the number of live subjects in a received report, and makes their texts safe to
// show.
func acceptLive(list []fleet.Live) []fleet.Live {
	list = slices.Clone(list[:min(len(list), maxLive)])
	for i, l := range list {
		list[i] = fleet.Live{
			Direction: display.Printable(l.Direction), Subject: display.Readable(l.Subject), Prefix: display.Readable(l.Prefix),
			Refused: display.Readable(l.Refused), Stopped: display.Readable(l.Stopped),
			Dropped: l.Dropped, DroppedAtEdge: l.Dropped, AtLeast: l.AtLeast, AtLeastAtEdge: l.AtLeast,
			DroppedLast: l.DroppedLast, DropReason: display.Readable(l.DropReason),
		}
	}
	return list
}

// addLive merges the live subjects that the edge has reported into the hub's own data in e. The
// caller must have set e.Clock.
func addLive(e *fleet.Edge, reported []fleet.Live, now time.Time) {
	for _, r := range reported {
		if !r.DroppedLast.IsZero() {
			r.DroppedLast = r.DroppedLast.Add(-e.Clock.Round(time.Minute))        // round the clock offset, so that jitter does not change the time of the drop from one call to the next
			if r.DroppedLast.Sub(now) > time.Minute || r.DroppedLast.Year() < 1 { // the time comes from the edge and may be implausible, or outside the range that JSON can encode
				r.DroppedLast = time.Time{}
			}
		}
		i := slices.IndexFunc(e.Live, func(l fleet.Live) bool { return l.Is(&r) })
		if i < 0 {
			e.Live = append(e.Live, r)
			continue
		}
		l := &e.Live[i]
		l.Refused, l.Stopped = cmp.Or(l.Refused, r.Refused), cmp.Or(l.Stopped, r.Stopped)
		l.Add(&r)
	}
}
