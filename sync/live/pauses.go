package live

import (
	"maps"

	"petiole/internal/broker"
	"petiole/sync/carrier"
)

// Only the link's node knows its budget. Another node has chosen a group's member, or counted a delivery,
// before a message gets here. So the link shows all nodes what the budget stops.

// applyPauses marks the reply subjects of the consumers that wait for the budget. The caller holds l.work.
func (l *Link) applyPauses() {
	if l.Leaf() == nil || !l.account.Clustered() {
		return
	}
	wanted := map[string]bool{}
	switch {
	case l.gone() || l.s.Context().Err() != nil:
	case l.stopsBulk():
		wanted[l.replyPrefix] = true
		for item := range l.pulls.served {
			wanted[l.pullPrefixOf(item.Queue)] = true
		}
	default:
		l.mu.Lock()
		for prefix := range l.parked.pulled() {
			wanted[prefix] = true
		}
		l.mu.Unlock()
	}
	maps.DeleteFunc(l.pauses, func(prefix string, resume func()) bool {
		if !wanted[prefix] {
			resume()
		}
		return !wanted[prefix]
	})
	for prefix := range wanted {
		if l.pauses == nil {
			l.pauses = map[string]func(){}
		}
		if l.pauses[prefix] == nil {
			l.pauses[prefix] = l.account.PauseLinkReplies(prefix)
		}
	}
}

// isSpare reports whether the budget drops what a member of a queue group gets through the entry, so
// that other nodes must prefer any other member. An older node would take a spare for another group.
func (l *Link) isSpare(e *entry, item broker.Interest) bool {
	return item.Queue != "" && !item.Standby && e.urgency() == carrier.UrgencyLive && l.hub != nil && l.hub.o.Nodes != nil &&
		l.s.Window().Limits().Stopped.Has(carrier.UrgencyLive) && !l.hub.o.Nodes.HasOlder()
}
