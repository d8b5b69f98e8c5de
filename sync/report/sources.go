package report

import "reflect"

// sourcesChange returns the urgency of a change among an export's sources. The first failure of each kind and the
// last recovery go at once. Other changes wait, so that many unsteady machines cost no more than one.
func sourcesChange(r0, r *document) int {
	a, b := r0.Status.Sources, r.Status.Sources
	if a.Alarms() != b.Alarms() || r.at.Sub(r0.at) >= growthPause && !reflect.DeepEqual(a, b) {
		return urgent
	}
	return unchanged
}
