package orders

import (
	"context"
	"time"

	"petiole/internal/fleet/order"
	"petiole/storage"
)

// judgeEvery spaces out a site's walks through its orders, while some are overdue at an offline edge.
const judgeEvery = 10 * time.Second

// passVerdicts stores a refusal for each order that a site calls not delivered, so that head office says the same.
func (t *term) passVerdicts(ctx context.Context) error {
	if time.Since(t.judged) < judgeEvery {
		return nil
	}
	now := t.now()
	var unrefused uint64
	if err := t.withOpen(func(b *openOrders) { unrefused = t.cached.of(b, now).unrefused }); err != nil || unrefused == 0 {
		return err
	}
	t.judged = time.Now()
	linkOf := t.links()
	linkOf("") // see eachOrder
	var refusals []record
	err := t.scanOpen(func(b *openOrders, e *entry, m *storage.Message) {
		if e.closed || e.failure != nil {
			return
		}
		if v := b.path(e.Subject).Judge(e.Order, now, linkOf); v.State == order.NotDelivered {
			r := order.NewReceipt(m, order.OutcomeRefused, now)
			r.Why = v.Why
			refusals = append(refusals, record{Receipt: r, Subject: e.Subject})
		}
	})
	if err != nil {
		return err
	}
	return t.appendOwn(ctx, refusals)
}
