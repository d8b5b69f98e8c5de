package completeness

import (
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/unstored"
)

// A dropped message on a mistyped topic belongs to no stream, so it has no gap. It may still be a sale. Each log
// of the edge therefore notes when messages were dropped, whatever their topics.

const (
	// maxDrops bounds [Log.Drops]. Beyond it, the nearest times merge.
	maxDrops = 64
	// dropPause is the longest pause within one time of drops.
	dropPause = time.Hour
)

// noteDrops adds the drops that a computer reports to [Log.Drops].
func (b *Log) noteDrops(now time.Time, l *Line, e *fleet.Edge) {
	note := func(first, last time.Time) {
		known := slices.ContainsFunc(b.Drops, func(v Interval) bool { return v.Contains(last) })
		if known || last.Sub(now) > time.Minute {
			return
		}
		since := fleet.Earlier(fleet.Later(first, l.through()), last) // the hub has heard of those before the last watermark
		b.addDrops(Interval{fleet.Second(since), fleet.Second(last).Add(time.Second)})
	}
	for _, entry := range e.Unstored {
		if entry.Dropped() {
			note(entry.First, entry.Last)
		}
	}
	// That list has only this node of a site.
	if loss := e.MQTTLoss; loss != nil && (unstored.Key{Cause: unstored.Cause(loss.Cause), Acknowledged: true}).Dropped() {
		note(loss.Last, loss.Last)
	}
}

func (b *Log) addDrops(v Interval) {
	list := append(slices.Clone(b.Drops), v) // statements share the old list
	slices.SortFunc(list, func(a, b Interval) int { return a.Since.Compare(b.Since) })
	pause := func(i int) time.Duration { return list[i].Since.Sub(list[i-1].Until) }
	for len(list) > 1 {
		nearest := 1
		for i := 2; i < len(list); i++ {
			if pause(i) < pause(nearest) {
				nearest = i
			}
		}
		if pause(nearest) > dropPause && len(list) <= maxDrops {
			break
		}
		list[nearest-1] = list[nearest-1].Join(list[nearest])
		list = slices.Delete(list, nearest, nearest+1)
	}
	if len(list) > len(b.Drops) {
		b.Touch(Event)
	}
	b.Drops = list
	b.Touch(Progress)
}

// DropsWithin returns the part of an interval from an edge's first drop to its last, or zero.
func DropsWithin(statements []Statement, within Interval) (span Interval) {
	for i := range statements {
		for _, v := range statements[i].Drops {
			switch {
			case !v.Overlaps(within):
			case span.Until.IsZero():
				span = v.Within(within)
			default:
				span = span.Join(v.Within(within))
			}
		}
	}
	return span
}
