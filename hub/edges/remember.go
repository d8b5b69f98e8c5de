package edges

import (
	"slices"
	"time"

	"petiole/internal/fleet"
)

// rememberLosses adds to is the losses of imports and of MQTT that had shows, until their day is over.
// An edge that was restored or replaced no longer reports them. The losses of exports are in [carry].
func rememberLosses(now time.Time, had, is *fleet.Edge) {
	if old, l := had.MQTTLoss, is.MQTTLoss; old.Recent(now) && (l == nil || l.Msgs < old.Msgs) {
		kept := *old
		if l != nil && l.Last.After(kept.Last) {
			kept.Last, kept.Cause = l.Last, l.Cause
		}
		if kept.Last.After(now) { // a time in the future must not prolong the alarm
			kept.Last = fleet.Second(now)
		}
		is.MQTTLoss = &kept
	}

	is.Imports = slices.Clone(is.Imports) // earlier reports may share the slice
	for _, old := range had.Imports {
		im := is.Import(old.Stream)
		recent := fleet.Count{Msgs: old.Lost, Last: old.LostHeard}.Recent(now) && !old.LostHeard.IsZero()
		switch {
		case im == nil && recent:
			is.Imports = append(is.Imports, fleet.Import{Stream: old.Stream, Removed: true, Lost: old.Lost, LostHeard: old.LostHeard})
		case im != nil && (im.Lost == old.Lost || im.Lost < old.Lost && recent):
			im.Lost, im.LostHeard = old.Lost, old.LostHeard
		}
	}
	for i := range is.Imports {
		if im := &is.Imports[i]; im.Lost > 0 && im.LostHeard.IsZero() {
			im.LostHeard = fleet.Second(now)
		}
	}
	slices.SortFunc(is.Imports, byStream)
}
