package broker

import (
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
)

// This file serves the leader subscriptions that hold a stream's subjects while it moves to another cluster.

// HideLeader replaces leader subscriptions with ones that other servers do not learn of. Those servers stop
// sending, and the handler still gets the messages that are on their way.
func (a *Account) HideLeader(subs []*Subscription) (hidden []*Subscription) {
	var out, in []subject.Place[destination]
	for _, old := range subs {
		s := &Subscription{acc: a, subject: old.subject, queue: old.queue, handler: old.handler, forStream: true, term: old.term, hidden: true}
		out = append(out, subject.Place[destination]{Subject: old.subject, Queue: old.queue, V: old})
		in = append(in, subject.Place[destination]{Subject: s.subject, Queue: s.queue, V: s})
		hidden = append(hidden, s)
	}
	a.exchange(out, in)
	return hidden
}

// PostponeConfirmation reports whether m has a confirmation. If so, the stream lacks the message with [RetryLater],
// unless another cluster has been asked to store it.
func (m *Msg) PostponeConfirmation(stream, reason string) bool {
	r := m.confirmation()
	if r != nil && !slices.Contains(r.assigned, accounts.StreamID{Account: m.pub.acc.name, Name: AnyLeader}) {
		part, _ := m.Join(stream)
		part.Fail(RetryLater, reason)
	}
	return r != nil
}
