package uplink

import (
	"cmp"
	"context"
	"slices"

	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/node/orders"
	"petiole/sync/transfer"
)

// dispatcherSpecs returns a spec for each import whose orders this node offers. They get the checks of a delivery.
func (u *Uplink) dispatcherSpecs(s *plan.Settings) (specs []orders.Spec) {
	for _, im := range s.Imports {
		if im.HasOrders() && !im.PassesOrders() {
			d := u.deliverSpec(s, im)
			specs = append(specs, orders.Spec{
				Account: d.Stream.Account,
				Import:  im,
				Edge:    d.Edge,
				Denies:  d.Denies,
				Confine: d.Confine,
			})
		}
	}
	return specs
}

// prepareReceipts creates the streams of receipts, so that their exports find them.
func (u *Uplink) prepareReceipts(c *config.Config) {
	if c.Plan == nil {
		return
	}
	for _, im := range c.Plan.OrderImports() {
		if _, err := orders.EnsureReceipts(u.node.Engine, cmp.Or(c.Link.Account, accounts.Global), im); err != nil {
			u.node.Log.Error("orders get no receipts", "stream", im.Stream, "err", err)
		}
	}
}

// withoutForeignReceipts leaves out an export of receipts whose stream is in use for something else. `deny` does not
// limit such an export, so it must send nothing but receipts.
func (u *Uplink) withoutForeignReceipts(c *config.Config, exports []transfer.Export) []transfer.Export {
	if c.Plan == nil || u.node.Engine == nil {
		return exports
	}
	return slices.DeleteFunc(exports, func(x transfer.Export) bool {
		st, exists := u.node.Engine.StreamOf(cmp.Or(x.Account, accounts.Global), x.Stream)
		return exists && !st.SharedConfig().IsReceipts() && c.Plan.SendsReceipts(plan.Export{Stream: x.Stream, To: x.To})
	})
}

// awaitExported is [petiole/sync/imports.EdgeOptions.AwaitExported].
func (u *Uplink) awaitExported(ctx context.Context, stream accounts.StreamID) bool {
	l := u.link.Load()
	return l != nil && l.AwaitExported(ctx, stream)
}
