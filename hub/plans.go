package hub

import (
	"petiole/hub/devices"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// PlanView describes the settings that the hub gives to an invited edge.
type PlanView struct {
	devices.Target
	Domain string `json:"domain"` // the JetStream domain under which the hub's clients reach the edge's API; the edge answers there only if its plan or its own configuration enables `manage`
}

// planOf returns the plan of the named edge, or nil if it is not invited.
func (e edgeServer) planOf(name string) *PlanView {
	t, ok := e.invited.Target(name)
	if !ok {
		return nil
	}
	return &PlanView{Target: t, Domain: t.TokenOf(name)}
}

// markPending marks the edges that have not yet responded to the latest version of their plan, the
// configuration from the hub.
func (e edgeServer) markPending(r *fleet.Report) {
	for i := range r.Edges {
		edge := &r.Edges[i]
		if d, err := e.invited.Device(edge.Name); err == nil && d.Key == edge.ID && edge.Plan != nil && edge.Plan.ID != d.Hash() {
			edge.Plan = &plan.Status{ID: d.Hash(), State: plan.Pending}
		}
	}
}
