package planning

import (
	"slices"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
)

// inherited returns the rights from which an invitation for an existing edge starts. `apply` skips a revoked edge,
// so that one gets its group's changes now. fromGroup is true if all its rights come from there.
func (p *Planner) inherited(i *InviteRequest, d *registry.Device) (_ registry.Rights, fromGroup bool) {
	g := i.groupOf(d.Name)
	if d.Revoked.IsZero() || g == nil || g.Account != d.Account {
		return d.Rights, false
	}
	t := &registry.Target{Name: d.Name, Rights: d.Rights}
	build := func(word string) (registry.Rights, error) { return g.For(t, word) }
	next, err := i.tokens.forGroup(g, t.Verbatim()).expand(d.Name, &d.Rights, build)
	switch {
	case err != nil: // the next apply reports it
	case p.Registry.Lags(d):
		if p.mayCatchUp(i, d, &next.Plan) {
			return next, true
		}
	case d.Clients != nil && next.Clients != nil: // flags have changed it, but only a fleet file changes users
		t.Clients = next.Clients
	}
	return t.Rights, false
}

// mayCatchUp reports whether a revoked edge can take its group's plan without the guards of `apply`.
func (p *Planner) mayCatchUp(i *InviteRequest, d *registry.Device, next *plan.Plan) bool {
	if change.CheckReinvited(d, next) != nil {
		return false
	}
	if i.Replace && !i.Collect {
		return true
	}
	// The old computer links again, and may have a backlog, copies and an older version.
	endsExport := len(registry.Ended(plan.WithUnreduced(d.Exports), plan.WithUnreduced(next.Exports))) > 0
	changesImport := slices.ContainsFunc(d.Imports, func(im plan.Import) bool { return !slices.Contains(next.Imports, im) })
	return !endsExport && !changesImport && change.CheckVersion(&d.Plan, next, p.reportOf(d)) == nil
}
