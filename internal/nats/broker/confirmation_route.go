package broker

import (
	"slices"

	"petiole/internal/base/subject"
)

// This file routes the messages that have a [Confirmation].

// publishWithConfirmation routes m, and seals its confirmation.
func (p *Publisher) publishWithConfirmation(m *message) {
	if p.acc.srv.wantsRetain(m.hdr) && p.cache.Lookup(m.to).Note&noteLiteral != 0 {
		p.retain(m)
	}
	m.src.confirmation.delivered = p.routeWithConfirmation(m)
	p.copyForSessions(m)
	m.src.confirmation.expectRemote()
	m.src.confirmation.seal()
}

// routeWithConfirmation routes m in one account, and reports whether a receiver took it. Each expected
// stream that does not join the confirmation lacks the message.
func (p *Publisher) routeWithConfirmation(m *message) (delivered bool) {
	if p.cache.Lookup(m.to).Note&noteValid == 0 {
		return false
	}
	r, queue := m.src.confirmation, p.acc.queue.Load()
	if queue == nil {
		p.askQueueLeader(r)
	}
	e := p.cache.Lookup(m.to) // only now, so that it has the subscriptions with which the queue's leader began
	p.askClusters(e, m)
	if r.streamsOnly() || e.Empty() {
		p.begin(m)
		delivered = p.offerToLocalStreams(e)
		for i := range e.Queues {
			if g := &e.Queues[i]; IsLeaderGroup(g.Name) && p.acc.Clustered() {
				delivered = p.deliverLeader(g.Members) || delivered
			}
		}
		p.end()
	} else {
		delivered = p.route(e, m)
	}
	p.acc.checkExpected(m, queue.hasSeen(p.acc, r))
	p.acc.confirmNoStream(m)
	return delivered
}

// offerToLocalStreams delivers the current message to the streams in e that have no leader
// subscription, and to imports, which may lead to more streams. A [HandlerSet] counts as a stream.
func (p *Publisher) offerToLocalStreams(e *subject.Entry[destination]) (delivered bool) {
	offer := func(d destination) bool {
		switch d := d.(type) {
		case *Subscription:
			return (d.forStream || d.forWrites || d.set != nil && isQueueTerm(d.term)) && d.deliver(p)
		case *importRoute:
			return d.deliver(p)
		}
		return false
	}
	for _, d := range e.Plain {
		delivered = offer(d) || delivered
	}
	taken := p.src.confirmation.takenIn(p.acc)
	for _, g := range e.Queues {
		delivered = !IsLeaderGroup(g.Name) && !slices.Contains(taken, g.Name) && slices.ContainsFunc(g.Members, offer) || delivered
	}
	return delivered
}
