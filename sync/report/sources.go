package report

import "reflect"

// sourcesChange returns the urgency of a change among an export's sources. The first failure of each kind and the
// last recovery go at once, and so does one that outdates the advice. Other changes wait, so that many unsteady
// machines cost little more than one. The census changes only when a source is learnt or forgotten.
func sourcesChange(r0, r *document) int {
	a, b := r0.Status.Sources, r.Status.Sources
	prompt := r0.Status.Census != r.Status.Census || a.Alarms() != b.Alarms() || b.Outdates(a)
	if prompt || r.at.Sub(r0.at) >= growthPause && !reflect.DeepEqual(a, b) {
		return urgent
	}
	return unchanged
}
