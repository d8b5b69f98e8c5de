package orders

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/node"
)

// This file implements [petiole/hub/fleet/commands/planning.Guard].

// guardTimeout limits how long a change of plans waits for the leader of a stream of orders.
const guardTimeout = 10 * time.Second

// Prepare checks the orders of a fleet file or an undo. If the change is to be done, it creates their streams first,
// so that no edge finds them missing.
func (f *Feature) Prepare(ctx context.Context, p *registry.Proposal, create bool) error {
	if !concerned(p) {
		return nil
	}
	service, err := f.running()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, guardTimeout)
	defer cancel()
	err = service.Check(ctx, p)
	if err == nil && create {
		err = service.Prepare(ctx, p)
	}
	if err != nil {
		return node.Exit(node.ExitConfig, fmt.Errorf("%s; nothing is changed", escape.Line(err.Error())))
	}
	return nil
}

// Objections names each edge whose new `from` would leave open orders behind.
func (f *Feature) Objections(ctx context.Context, p *registry.Proposal) (map[int]error, error) {
	if !concerned(p) {
		return nil, nil
	}
	service, err := f.running()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, guardTimeout)
	defer cancel()
	return service.Stranded(ctx, p.Updates)
}

// maxListedOrders limits the orders that a warning lists.
const maxListedOrders = 1000

// Succession guards the invitation of a computer that follows another. The new one gets the open orders, and
// the old one may have delivered some without a link. It returns the warnings, or the error that asks for --yes.
func (f *Feature) Succession(ctx context.Context, d *registry.Device, old *fleet.Edge, confirmed bool) ([]string, error) {
	if old.Seen.IsZero() { // a crash may have taken the record of its first link
		old = &fleet.Edge{Seen: d.Joined}
	}
	if len(d.OrderImports()) == 0 || old.Seen.IsZero() {
		return nil, nil
	}
	rows, err := f.fetched(ctx, d, old)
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
	if confirmed || (old.Online && err == nil) {
		return lines, nil
	}
	const remedy = "nothing is changed: let the old computer link, or ask at the machines and cancel the orders that have run; add --yes if any remain"
	return nil, errors.New(strings.Join(append(lines, remedy), "\n"))
}

func (f *Feature) fetched(ctx context.Context, d *registry.Device, old *fleet.Edge) ([]Row, error) {
	service, err := f.running()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, guardTimeout)
	defer cancel()
	return service.Fetched(ctx, d, old)
}

func orderLines(rows []Row) (lines []string) {
	for _, r := range rows[:min(len(rows), maxListedOrders)] {
		lines = append(lines, escape.Line(fmt.Sprintf("  order %d on %s: %.40s", r.Number, r.Subject, r.Text)))
	}
	if len(rows) > maxListedOrders {
		lines = append(lines, "  `hub orders` lists the others")
	}
	return lines
}
