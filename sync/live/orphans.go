package live

import (
	"cmp"
	"fmt"
	"slices"

	"petiole/internal/access/accounts"
	"petiole/internal/access/guard"
	"petiole/internal/broker"
	"petiole/internal/fleet"
	"petiole/sync/internal/display"
)

// A push consumer at the hub outlives the edge that has created it. This file stops and reports those
// that no link is responsible for.

// StopOrphans stops this node's push consumers whose creator has lost its right. Call it whenever the
// rights of invited edges have changed.
func (h *Hub) StopOrphans() {
	h.o.Broker.StopConsumers(func(_ string, c broker.PushConsumer) bool { return h.outlivesCreator(c) })
}

// Orphans describes the push consumers whose creator has lost its right, or has given way to other hardware
// without an invitation. edges lists those that the hub knows.
func (h *Hub) Orphans(edges []fleet.Edge) (texts []string) {
	type name struct{ account, edge string }
	online, inUse := map[name]bool{}, map[string]bool{}
	for i := range edges {
		e := &edges[i]
		inUse[e.Account] = true
		if e.Online {
			online[name{e.Account, e.Name}] = true
		}
	}
	consumers := func(account, pattern string) []broker.PushConsumer {
		if a, _ := h.o.Broker.Lookup(cmp.Or(account, accounts.Global)); a != nil {
			return a.PushConsumers(pattern)
		}
		return nil
	}
	report := func(c broker.PushConsumer, what string) {
		texts = append(texts, display.Readable(fmt.Sprintf("push consumer %s of stream %s %s", c.Name, c.Stream, what)))
	}
	for account := range inUse {
		for _, c := range consumers(account, ">") {
			if h.outlivesCreator(c) {
				report(c, fmt.Sprintf("is stopped: it delivers on %q, but the edge that has created it is revoked or has lost the right to it; delete it, or grant the right", c.To))
			}
		}
	}
	for i := range edges {
		e := &edges[i]
		if e.Online || e.Stranger || e.ID == "" || !online[name{e.Account, e.Name}] || h.rightsOf(replyID(e.ID)) != nil { // an invited edge passes its consumers on
			continue
		}
		for _, c := range consumers(e.Account, guard.LinkPrefix+replyID(e.ID)+".>") {
			report(c, fmt.Sprintf("is stopped: it delivers to other hardware than that which now runs as %q; delete it, and create it again", e.Name))
		}
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}
