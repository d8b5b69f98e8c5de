package planning

import (
	"context"
	"slices"

	"petiole/hub/fleet/registry"
)

// PlanCommand takes an edge's name, and returns a [PlanView] or null.
const PlanCommand = "edge-plan"

// PlanView describes the settings that the hub gives to an invited edge.
type PlanView struct {
	registry.Target
	Domain string `json:"domain"` // the JetStream domain under which the hub's clients reach the edge's API; the edge answers there only if its plan or its own configuration enables `manage`
	// Skipped is true while the edge lacks a change of its group in the fleet file.
	Skipped bool `json:"skipped,omitempty"`
}

// planOf returns the plan of the named edge, or nil if it is not invited.
func (p *Planner) planOf(_ context.Context, name string) (*PlanView, error) {
	t, ok := p.Registry.Target(name)
	if !ok {
		return nil, nil
	}
	skipped := slices.ContainsFunc(p.Registry.Laggards(), func(u registry.Updated) bool { return u.Name == t.Name })
	return &PlanView{Target: t, Domain: t.TokenOf(name), Skipped: skipped}, nil
}
