package devices

import (
	"fmt"
	"maps"

	"petiole/hub/internal/introduced"
	"petiole/internal/fleet/plan"
)

// An older node of a cluster ignores the fields that it does not know, and drops them when it rewrites an
// entry. So the registry takes a field only when all nodes know it.

// require is [SharedOptions.Require]. A single hub has no older nodes.
func (r *Registry) require(protocol int) error {
	if r.replica == nil || r.replica.Require == nil {
		return nil
	}
	return r.replica.Require(protocol)
}

// requireFor is like require. Its error names what needs the protocol.
func (r *Registry) requireFor(what string, protocol int) error {
	if err := r.require(protocol); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// fleetReady is requireFor for an addition of release 0.5.
func (r *Registry) fleetReady(what string) error {
	return r.requireFor(what, plan.Version05.Release().Protocol)
}

// fieldsReady returns an error while some node would drop a part of the named edge's next rights.
func (r *Registry) fieldsReady(name string, before, next *Rights) error {
	v := next.Needs()
	if next.ExpectsOpen() && v <= plan.Version07 {
		return r.requireFor(`"open" in expect`, introduced.Hours)
	}
	if v > plan.Version04 {
		return r.requireFor(next.Beyond(v-1), v.Release().Protocol)
	}
	for _, e := range next.Expect {
		if e.Days != "" {
			return r.fleetReady("the days of --expect")
		}
	}
	switch {
	case next.Token != "" && next.Token != before.Token:
		return r.requireFor(fmt.Sprintf("the token %s for the name %q", next.Token, name), introduced.PlanFields)
	case len(next.Expect) > 0 && !maps.Equal(next.Expect, before.Expect):
		return r.requireFor("--expect", introduced.PlanFields)
	case next.BoundsImports():
		return r.requireFor("max_bytes of an import", introduced.PlanFields)
	}
	return nil
}
