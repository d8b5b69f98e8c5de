package planning

import (
	"cmp"
	"context"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/invite"
)

// Guard judges changes by the orders that are open at the hub.
type Guard interface {
	// Prepare returns why a change must not be done. Otherwise, if create is set, it creates the streams that the change needs.
	Prepare(ctx context.Context, p *registry.Proposal, create bool) error
	// Objections returns the reasons to withhold updates, by their index. --force overrides them.
	Objections(context.Context, *registry.Proposal) (map[int]error, error)
	// Succession returns the warnings about a computer that follows another, whose last report is old. Unless confirmed is set,
	// it may return the error that asks for --yes.
	Succession(ctx context.Context, d *registry.Device, old *fleet.Edge, confirmed bool) ([]string, error)
}

// noteObjections sets the Omission of each edge to whose update the guard objects.
func (c *fleetChange) noteObjections(ctx context.Context) error {
	if c.req.Force {
		return nil
	}
	objections, err := c.Guard.Objections(ctx, c.Proposal)
	for i, reason := range objections {
		c.effects[i].Omission = cmp.Or(c.effects[i].Omission, reason)
	}
	return err
}

// checkSuccession guards the invitation of a computer that follows another.
func (p *Planner) checkSuccession(ctx context.Context, i *InviteRequest, d *registry.Device) ([]string, error) {
	return p.Guard.Succession(ctx, d, p.reportOf(d), i.Yes || i.DryRun)
}

// checkReadmitted is checkSuccession for the revoked edges that a request invites again.
func (p *Planner) checkReadmitted(ctx context.Context, i *InviteRequest, out *InviteResponse) error {
	for _, named := range append([]invite.Name{{Name: i.Name}}, i.Names...) {
		d, err := p.Registry.Device(named.Name)
		if err != nil || d.Revoked.IsZero() || i.Replace {
			continue
		}
		warnings, err := p.checkSuccession(ctx, i, &d)
		if err != nil {
			return err
		}
		out.Warnings = append(out.Warnings, warnings...)
	}
	return nil
}
