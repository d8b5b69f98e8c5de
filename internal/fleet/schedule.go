package fleet

import (
	"fmt"
	"time"

	"petiole/internal/fleet/plan"
)

// localTime returns the time of the report in the edge's time zone.
func (r *Report) localTime(e *Edge) time.Time {
	if r.Here == "" {
		return r.Time.In(time.FixedZone("", e.Zone))
	}
	return r.Time.Local()
}

// missedHours returns advice on a backlog that has waited through the whole hours of its schedule, and the
// time of its oldest message. It returns "" if there is none. Later messages only wait for their turn.
func (r *Report) missedHours(e *Edge) (advice string, since time.Time) {
	check := func(what, stream, paused string, oldest time.Time) {
		hours := plan.PausedBy(paused)
		if hours == "" || oldest.IsZero() || advice != "" && !oldest.Before(since) {
			return
		}
		if oldest.Add(e.Clock).Before(hours.LastOpened(r.localTime(e).Add(e.Clock))) { // a schedule follows the edge's clock
			advice = fmt.Sprintf("Widen the schedule of its %s %s, or keep it linked then: messages from before the last hours of %s still wait.", what, stream, hours)
			since = oldest
		}
	}
	for i := range e.Exports {
		if x := &e.Exports[i]; x.Waiting > 0 {
			check("export to", x.Target(), x.Paused, x.Oldest)
		}
	}
	for i := range e.Imports {
		switch im := &e.Imports[i]; {
		case im.Lacks == 0, e.Paused:
		case im.Through == 0 && im.Watched.After(im.Oldest): // older messages have waited only since the import exists
			check("import of", im.Stream, im.Paused, im.Watched)
		case im.Through > 0, !im.Watched.IsZero():
			check("import of", im.Stream, im.Paused, im.Oldest)
		}
	}
	return advice, since
}
