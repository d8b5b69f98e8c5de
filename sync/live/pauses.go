package live

import (
	"maps"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/broker"
	"petiole/sync/transport"
)

// Only the link's node knows its budget. Another node has chosen a group's member, or counted a delivery,
// before a message gets here. So the link shows all nodes what the budget stops.

// recountEvery is how often a link checks whether a consumer that waits for it has other receivers.
const recountEvery = 2 * time.Second

// pauses holds a link's markers. Link.work guards it.
type pauses struct {
	link    *Link
	resume  map[pause]func()
	recount *time.Timer
}

// pause names a marker: that of a prefix of reply subjects, or that of one of the peer's subscriptions.
type pause struct {
	replies string

	item broker.Interest // in this end's subjects
	sole bool            // see [broker.Account.PauseReceiver]
}

// apply marks the subjects of the consumers that wait for the budget. The caller holds l.work.
func (ps *pauses) apply() {
	l := ps.link
	if l.Leaf() == nil || !l.account.Clustered() {
		return
	}
	if ps.recount != nil {
		ps.recount.Stop()
	}
	wanted := map[pause]bool{}
	if !l.gone() && l.s.Context().Err() == nil {
		ps.findPausedReplies(wanted)
		if ps.findPausedReceivers(wanted) {
			ps.recount = time.AfterFunc(recountEvery, func() {
				l.work.Lock()
				defer l.work.Unlock()
				ps.apply()
			})
		}
	}
	for p := range wanted { // first, because one marker may replace another
		ps.mark(p)
	}
	maps.DeleteFunc(ps.resume, func(p pause, resume func()) bool {
		if !wanted[p] {
			resume()
		}
		return !wanted[p]
	})
}

// mark makes a marker, unless it exists.
func (ps *pauses) mark(p pause) {
	if ps.resume == nil {
		ps.resume = map[pause]func(){}
	}
	switch {
	case ps.resume[p] != nil:
	case p.replies != "":
		ps.resume[p] = ps.link.account.PauseLinkReplies(p.replies)
	default:
		ps.resume[p] = ps.link.account.PauseReceiver(p.item.Subject, p.sole)
	}
}

// findPausedReplies adds the markers for the consumers that deliver to the peer's inboxes.
func (ps *pauses) findPausedReplies(wanted map[pause]bool) {
	l := ps.link
	if l.lanes.StopsBulk() {
		for _, prefix := range l.js.ReplyPrefixes() {
			wanted[pause{replies: prefix}] = true
		}
		return
	}
	_, pulls := l.lanes.Parked()
	for _, prefix := range pulls {
		wanted[pause{replies: prefix}] = true
	}
}

// findPausedReceivers adds the markers for the consumers that deliver through entries, and reports whether there is
// such a consumer. A subscription without one is marked too, because a new consumer delivers before the link knows it.
func (ps *pauses) findPausedReceivers(wanted map[pause]bool) (found bool) {
	l := ps.link
	stopped := l.lanes.StopsBulk()
	parked, _ := l.lanes.Parked()
	if !stopped && len(parked) == 0 {
		return false
	}
	for _, e := range l.table().outbound {
		for item, sub := range e.peer {
			if sub == nil || !e.mayPause(item) || !stopped && !parked[e.LocalPrefix+item.Subject] {
				continue
			}
			p := pause{item: e.local(item), sole: true}
			if consumed, _ := e.consumers.Lookup([]byte(p.item.Subject)); consumed {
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
	return e.Urgency() == transport.UrgencyLive && !item.Standby && !subject.HasWildcard(item.Subject) && !overhears(item)
}

// pauseNew marks a subscription of the peer before other nodes learn of it. apply must follow.
func (ps *pauses) pauseNew(e *entry, item broker.Interest) {
	l := ps.link
	if l.account.Clustered() && l.lanes.StopsBulk() && e.mayPause(item) {
		ps.mark(pause{item: e.local(item), sole: true})
	}
}
