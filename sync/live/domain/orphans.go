package domain

import (
	"cmp"
	"fmt"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/sync/internal/display"
	"petiole/sync/live/traffic"
)

// A push consumer at the hub outlives the edge that has created it. This file stops and reports those
// that no link is responsible for.

// StopOrphans stops this node's push consumers and schedules whose creator has lost its right. Call it
// whenever the rights of invited edges have changed.
func (h *Hub) StopOrphans() {
	h.Broker.StopConsumers(func(_ string, c broker.PushConsumer) bool { return h.outlivesCreator(c) })
	h.schedules.forgetRights()
	h.Broker.StopSchedules(h.stopsSchedule)
}

// Orphans describes the push consumers and schedules whose creator has lost its right, or has given way
// to other hardware without an invitation. edges lists those that the hub knows.
func (h *Hub) Orphans(edges []fleet.Edge) (texts []string) {
	type name struct{ account, edge string }
	online := map[name]bool{}
	refused := map[string]string{} // the names of refused edges that were not invited, by the ID in their reply subjects
	for i := range edges {
		switch e := &edges[i]; {
		case e.Online:
			online[name{e.Account, e.Name}] = true
		case e.Refused != "" && !e.Stranger && e.ID != "" && h.rightsOf(traffic.ReplyID(e.ID)) == nil:
			refused[traffic.ReplyID(e.ID)] = e.Name
		}
	}
	consumers := func(account, pattern string) []broker.PushConsumer {
		if a, _ := h.Broker.Lookup(cmp.Or(account, accounts.Global)); a != nil {
			return a.PushConsumers(pattern)
		}
		return nil
	}
	report := func(c broker.PushConsumer, what string) {
		texts = append(texts, display.Readable(fmt.Sprintf("push consumer %s of stream %s %s", c.Name, c.Stream, what)))
	}
	for _, account := range h.Broker.Accounts() {
		for _, c := range consumers(account, ">") {
			switch creator, isRefused := refused[subject.Token(c.Origin, 1)]; {
			case isRefused: // the hub knows the rights of a login only while it is linked
				report(c, fmt.Sprintf("still delivers on %q, although the hub refuses the edge %q that has created it; delete it, or admit that edge", c.To, creator))
			case !h.outlivesCreator(c):
			case h.Broker.Account().Named(account).InOtherCluster(c): // which does not know this cluster's edges
				report(c, fmt.Sprintf("runs in another cluster, and may still deliver on %q, although the edge that has created it is revoked or has lost the right to it; delete it, or grant the right", c.To))
			default:
				report(c, fmt.Sprintf("is stopped: it delivers on %q, but the edge that has created it is revoked or has lost the right to it; delete it, or grant the right", c.To))
			}
		}
	}
	for i := range edges {
		e := &edges[i]
		if e.Online || e.Stranger || e.ID == "" || !online[name{e.Account, e.Name}] || h.rightsOf(traffic.ReplyID(e.ID)) != nil { // an invited edge passes its consumers on
			continue
		}
		for _, c := range consumers(e.Account, guard.LinkPrefix+traffic.ReplyID(e.ID)+".>") {
			report(c, fmt.Sprintf("is stopped: it delivers to other hardware than that which now runs as %q; delete it, and create it again", e.Name))
		}
	}
	texts = append(texts, h.schedules.describe()...)
	slices.Sort(texts)
	return slices.Compact(texts)
}
