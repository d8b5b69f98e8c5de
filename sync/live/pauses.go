package live

import (
	"maps"
	"time"

	"petiole/internal/broker"
	"petiole/internal/subject"
	"petiole/sync/carrier"
)

// Only the link's node knows its budget. Another node has chosen a group's member, or counted a delivery,
// before a message gets here. So the link shows all nodes what the budget stops.

// recountEvery is how often a link checks whether a consumer that waits for it has other receivers.
const recountEvery = 2 * time.Second

// pauses holds a link's markers. Link.work guards it.
type pauses struct {
	resume  map[pause]func()
	recount *time.Timer
}

// pause names a marker: that of a prefix of reply subjects, or that of one of the peer's subscriptions.
type pause struct {
	replies string

	item broker.Interest // in this end's subjects
	sole bool            // see [broker.Account.PauseReceiver]
}

// applyPauses marks the subjects of the consumers that wait for the budget. The caller holds l.work.
func (l *Link) applyPauses() {
	if l.Leaf() == nil || !l.account.Clustered() {
		return
	}
	if l.pauses.recount != nil {
		l.pauses.recount.Stop()
	}
	wanted := map[pause]bool{}
	if !l.gone() && l.s.Context().Err() == nil {
		l.findPausedReplies(wanted)
		if l.findPausedReceivers(wanted) {
			l.pauses.recount = time.AfterFunc(recountEvery, func() {
				l.work.Lock()
				defer l.work.Unlock()
				l.applyPauses()
			})
		}
	}
	for p := range wanted { // first, because one marker may replace another
		l.mark(p)
	}
	maps.DeleteFunc(l.pauses.resume, func(p pause, resume func()) bool {
		if !wanted[p] {
			resume()
		}
		return !wanted[p]
	})
}

// mark makes a marker, unless it exists.
func (l *Link) mark(p pause) {
	if l.pauses.resume == nil {
		l.pauses.resume = map[pause]func(){}
	}
	switch {
	case l.pauses.resume[p] != nil:
	case p.replies != "":
		l.pauses.resume[p] = l.account.PauseLinkReplies(p.replies)
	default:
		l.pauses.resume[p] = l.account.PauseReceiver(p.item.Subject, p.sole)
	}
}

// findPausedReplies adds the markers for the consumers that deliver to the peer's inboxes.
func (l *Link) findPausedReplies(wanted map[pause]bool) {
	if l.stopsBulk() {
		wanted[pause{replies: l.replyPrefix}] = true
		for item := range l.pulls.served {
			wanted[pause{replies: l.pullPrefixOf(item.Queue)}] = true
		}
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for prefix := range l.parked.pulled() {
		wanted[pause{replies: prefix}] = true
	}
}

// findPausedReceivers adds the markers for the consumers that deliver through entries, and reports whether there is
// such a consumer. A subscription without one is marked too, because a new consumer delivers before the link knows it.
func (l *Link) findPausedReceivers(wanted map[pause]bool) (found bool) {
	stopped := l.stopsBulk()
	l.mu.Lock()
	parked := maps.Clone(l.parked.needs)
	l.mu.Unlock()
	if !stopped && len(parked) == 0 {
		return false
	}
	for _, e := range l.table().outbound {
		for item, sub := range e.peer {
			if sub == nil || !e.mayPause(item) || !stopped && parked[e.LocalPrefix+item.Subject] == 0 {
				continue
			}
			p := pause{item: e.local(item), sole: true}
			if consumed, _ := e.consumers.lookup([]byte(p.item.Subject)); consumed {
				found, p.sole = true, l.account.Receivers(p.item.Subject) <= 1
			}
			if p.sole || item.Queue != "" { // as on one node, a consumer pauses for no single one of several subscribers
				wanted[p] = true
			}
		}
	}
	return found
}

// mayPause reports whether a consumer can deliver to a subscription of the peer, and the budget can stop that.
func (e *entry) mayPause(item broker.Interest) bool {
	return e.Urgency() == carrier.UrgencyLive && !item.Standby && !subject.HasWildcard(item.Subject) && !overhears(item)
}

// pauseNew marks a subscription of the peer before other nodes learn of it. applyPauses must follow.
func (l *Link) pauseNew(e *entry, item broker.Interest) {
	if l.pausesOtherNodes() && e.mayPause(item) {
		l.mark(pause{item: e.local(item), sole: true})
	}
}

// pausesOtherNodes reports whether the budget stops deliveries that may come from other nodes.
func (l *Link) pausesOtherNodes() bool { return l.account.Clustered() && l.stopsBulk() }

// isSpare reports whether the budget drops what a member of a queue group gets through the entry, so
// that other nodes must prefer any other member. An older node would take a spare for another group.
func (l *Link) isSpare(e *entry, item broker.Interest) bool {
	return item.Queue != "" && !item.Standby && e.Urgency() == carrier.UrgencyLive && l.hub != nil && l.hub.o.Nodes != nil &&
		l.s.Window().Limits().Stopped.Has(carrier.UrgencyLive) && !l.hub.o.Nodes.HasOlder()
}
