package planning

import (
	"context"

	"petiole/hub/devices"
)

// PlanCommand takes an edge's name, and returns a [PlanView] or null.
const PlanCommand = "edge-plan"

// PlanView describes the settings that the hub gives to an invited edge.
type PlanView struct {
	devices.Target
	Domain string `json:"domain"` // the JetStream domain under which the hub's clients reach the edge's API; the edge answers there only if its plan or its own configuration enables `manage`
}

// planOf returns the plan of the named edge, or nil if it is not invited.
func (p *Planner) planOf(_ context.Context, name string) (*PlanView, error) {
	t, ok := p.Registry.Target(name)
	if !ok {
		return nil, nil
	}
	return &PlanView{Target: t, Domain: t.TokenOf(name)}, nil
}
