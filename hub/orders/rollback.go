package orders

import (
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet/order"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/imports"
)

// withholds reports whether the stream gives some edge no further orders, because of its rollback r. The caller holds mu.
func (t *term) withholds(r jetstream.Rollback, b *openOrders) bool {
	registry := t.host.Registry()
	if r.ID == 0 || registry == nil || t.accepted == b.plans {
		return false
	}
	waits := func(route order.Route) bool {
		return !route.Revoked && imports.Unaccepted(r, registry.Acceptances(t.id.Account, t.id.Name, route.Edge))
	}
	for _, list := range b.routes {
		if slices.ContainsFunc(list, waits) {
			return true
		}
	}
	t.accepted = b.plans
	return false
}

func (t *term) rolledBack(r jetstream.Rollback) health.Condition {
	var since string
	switch {
	case !r.AsOf.IsZero():
		since = r.AsOf.UTC().Format(time.DateTime + " MST")
	case r.Last > 0:
		since = fmt.Sprintf("order %d was sent (`hub orders %[1]d%s` shows when)", r.Last, t.selector(t.id))
	default:
		since = t.stream.Created().UTC().Format(time.DateTime + " MST")
	}
	text := fmt.Sprintf("%s was restored, and may have forgotten the orders and cancellations since %s, so the edges get no further orders. "+
		"At the restored hub, compare `hub orders` with the sender's list, cancel and send again what differs, and then run `hub edges accept '*' --import %s`",
		accounts.Label(shownAccount(t.id), t.id.Name), since, escape.ShellWord(t.id.Name))
	return health.ImportHeld.New("%s", escape.Line(text)).Of(objectOf(t.id))
}
