package planning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/hub/orders"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/invite"
	"petiole/node"
)

// ordersTimeout limits how long a change of plans waits for the leader of a stream of orders.
const ordersTimeout = 10 * time.Second

// prepareOrders checks the orders of a fleet file or an undo. If the change is to be done, it creates their streams first,
// so that no edge finds them missing.
func (c *fleetChange) prepareOrders(ctx context.Context, create bool) error {
	if !orders.Concern(c.Proposal) {
		return nil
	}
	service, err := c.Orders()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, ordersTimeout)
	defer cancel()
	err = service.Check(ctx, c.Proposal)
	if err == nil && create {
		err = service.Prepare(ctx, c.Proposal)
	}
	if err != nil {
		return node.Exit(node.ExitConfig, fmt.Errorf("%s; nothing is changed", escape.Line(err.Error())))
	}
	return nil
}

// findStrandedOrders sets the Omission of each edge whose new `from` would leave open orders behind.
func (c *fleetChange) findStrandedOrders(ctx context.Context) error {
	if c.req.Force || !orders.Concern(c.Proposal) {
		return nil
	}
	service, err := c.Orders()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, ordersTimeout)
	defer cancel()
	stranded, err := service.Stranded(ctx, c.Updates)
	for i, reason := range stranded {
		c.effects[i].Omission = cmp.Or(c.effects[i].Omission, reason)
	}
	return err
}

// maxListedOrders limits the orders that a warning lists.
const maxListedOrders = 1000

// checkFetchedOrders guards the invitation of a computer that follows another. The new one gets the open orders, and
// the old one may have delivered some without a link. It returns the warnings, or the error that asks for --yes.
func (p *Planner) checkFetchedOrders(ctx context.Context, i *InviteRequest, d *registry.Device) ([]string, error) {
	old := p.reportOf(d)
	if old.Seen.IsZero() { // a crash may have taken the record of its first link
		old = &fleet.Edge{Seen: d.Joined}
	}
	if len(d.OrderImports()) == 0 || old.Seen.IsZero() {
		return nil, nil
	}
	rows, err := p.fetchedOrders(ctx, d, old)
	count := fleet.Plural(uint64(len(rows)), "open order", "open orders")
	var warning string
	switch {
	case err != nil:
		warning = fmt.Sprintf("the hub cannot tell which orders the old computer of %q has, and the new one may repeat them: %v", d.Name, err)
	case len(rows) == 0:
		return nil, nil
	case old.Online:
		warning = fmt.Sprintf("the old computer of %q has %s that the new one gets too; one runs twice if the old one delivers it without a link:", d.Name, count)
	default:
		warning = fmt.Sprintf("the old computer of %q is offline, and may have delivered %s that the new one would offer again:", d.Name, count)
	}
	lines := append([]string{warning}, orderLines(rows)...)
	if i.Yes || i.DryRun || (old.Online && err == nil) {
		return lines, nil
	}
	const remedy = "nothing is changed: let the old computer link, or ask at the machines and cancel the orders that have run; add --yes if any remain"
	return nil, errors.New(strings.Join(append(lines, remedy), "\n"))
}

// checkReadmitted is checkFetchedOrders for the revoked edges that a request invites again.
func (p *Planner) checkReadmitted(ctx context.Context, i *InviteRequest, out *InviteResponse) error {
	for _, named := range append([]invite.Name{{Name: i.Name}}, i.Names...) {
		d, err := p.Registry.Device(named.Name)
		if err != nil || d.Revoked.IsZero() || i.Replace {
			continue
		}
		warnings, err := p.checkFetchedOrders(ctx, i, &d)
		if err != nil {
			return err
		}
		out.Warnings = append(out.Warnings, warnings...)
	}
	return nil
}

func (p *Planner) fetchedOrders(ctx context.Context, d *registry.Device, old *fleet.Edge) ([]orders.Row, error) {
	service, err := p.Orders()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, ordersTimeout)
	defer cancel()
	return service.Fetched(ctx, d, old)
}

func orderLines(rows []orders.Row) (lines []string) {
	for _, r := range rows[:min(len(rows), maxListedOrders)] {
		lines = append(lines, escape.Line(fmt.Sprintf("  order %d on %s: %.40s", r.Number, r.Subject, r.Text)))
	}
	if len(rows) > maxListedOrders {
		lines = append(lines, "  `hub orders` lists the others")
	}
	return lines
}
