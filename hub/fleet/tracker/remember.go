package tracker

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
)

// withdrawLosses lowers the losses of imports that the edge takes back, as after a corrected filter.
// A count that falls within one connection cannot be due to a restore.
func (e *entry) withdrawLosses(is *fleet.Edge) {
	if !is.Connected.Equal(e.edge.Connected) {
		e.reportedLost = nil
	}
	for _, im := range is.Imports {
		before := e.reportedLost[im.Stream]
		if before == im.Lost {
			continue
		}
		if e.reportedLost == nil {
			e.reportedLost = map[string]uint64{}
		}
		e.reportedLost[im.Stream] = im.Lost
		e.edge.Imports = slices.Clone(e.edge.Imports) // earlier reports share the slice
		if had := e.edge.Import(im.Stream); had != nil && im.Lost < before {
			had.Lost -= min(had.Lost, before-im.Lost)
		}
	}
}

// rememberLosses adds to is the losses of imports and of MQTT that had shows, until their day is over.
// An edge that was restored or replaced no longer reports them. The losses of exports are in [carry].
// It changes is.Imports in place.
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

	for _, old := range had.Imports {
		im := is.Import(old.Stream)
		recent := fleet.Count{Msgs: old.Lost, Last: old.LostHeard}.Recent(now) && !old.LostHeard.IsZero()
		switch {
		case im == nil && recent:
			is.Imports = append(is.Imports, fleet.Import{Stream: old.Stream, Removed: true, Lost: old.Lost, LostHeard: old.LostHeard, Skipped: old.Skipped})
		case im != nil && (im.Lost == old.Lost || im.Lost < old.Lost && recent):
			im.Lost, im.LostHeard, im.Skipped = old.Lost, old.LostHeard, old.Skipped
		}
	}
	for i := range is.Imports {
		if im := &is.Imports[i]; im.Lost == 0 {
			im.LostHeard, im.Skipped = time.Time{}, fleet.Skipped{}
		} else if im.LostHeard.IsZero() {
			im.LostHeard = fleet.Second(now)
		}
	}
	slices.SortFunc(is.Imports, byStream)
}

// rememberRelease marks a confirmed release as missing while the edge runs a lower version. An edge that
// was restored from an earlier backup no longer knows of it.
func rememberRelease(is *fleet.Edge) {
	u := *cmp.Or(is.Upgrade, &fleet.Upgrade{State: fleet.UpgradeOff, Running: is.Version})
	if u.Program != "" && release.Compare(u.Running, is.Confirmed) > 0 {
		is.Confirmed = u.Running
	}
	if is.Confirmed != "" && release.Compare(is.Confirmed, cmp.Or(u.Missing, u.Running)) > 0 {
		u.Missing = is.Confirmed
		is.Upgrade = new(u)
	}
}

// rememberCrashes keeps recent crashes, because the edge's present node may have missed their report.
func rememberCrashes(now time.Time, had, is *fleet.Edge) {
	if had.RecentCrashes(now) > 0 {
		is.Crashes = is.Crashes.Later(had.Crashes)
	}
}
