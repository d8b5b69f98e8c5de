package broker

import (
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
)

// This file lets a link keep retained messages current, and count the messages that an absent peer misses.

// elsewhereMark travels like foreignMark. It tells the other nodes of [source.retainedElsewhere].
const elsewhereMark = "\r\r"

// passesRetained reports whether the current message asks to be retained, but only passes this account and cluster.
func (p *Publisher) passesRetained() bool {
	return len(p.hdr) > 0 && p.src.retainedElsewhere() && p.acc.srv.wantsRetain(p.hdr) && p.isPublication()
}

// toRetain returns a message of the leaf as the retained messages keep it.
func (l *Leaf) toRetain(m *message) *message {
	stored := *m
	if l.traits.toHub {
		stored.hdr = wire.WithHeader(nil, wire.WithoutHeader(nil, m.hdr, mqttheader.FromHub), mqttheader.FromHub, "1")
	}
	return &stored
}

// Published reports whether m has come from the leaf.
func (l *Leaf) Published(m *Msg) bool {
	r := m.pub.parent.leaves
	return r != nil && r.from == l || m.pub.parent.storedFrom().is(l)
}

// WatchRetained calls fn for each message on subj that is to be retained here, on any node. The watch is no
// interest. sent says whether the leaf gets the message. fn must not block, or keep m.
func (l *Leaf) WatchRetained(subj string, fn func(m *Msg, sent bool)) (*Subscription, error) {
	return l.acc.NewHandlerSet(func(m *Msg) {
		r := m.pub.parent.leaves
		fn(m, r != nil && slices.ContainsFunc(r.copies, func(c leafCopy) bool { return c.leaf == l }))
	}).handle(subj, "", setRetainedTerm, nil)
}

// WatchRetained is like [Leaf.WatchRetained], but needs no leaf.
func (a *Account) WatchRetained(subj string, fn func(m *Msg)) (*Subscription, error) {
	return a.NewHandlerSet(fn).handle(subj, "", setRetainedTerm, nil)
}

// RetainedLate gives m only to this node's watches. Call it for a message that was retained long after it
// was routed. The caller must hold no lock.
func (a *Account) RetainedLate(m *wire.Event) {
	p := a.pool.Get().(*Publisher)
	p.notifyWatches(&message{provenance{request: true}, m.Subject, m.Subject, nil, m.Header, m.Data})
	p.FlushRead()
	a.pool.Put(p)
}

// notifyWatches gives m only to this node's watches of retained messages.
func (p *Publisher) notifyWatches(m *message) {
	e := p.cache.Lookup(m.to)
	p.begin(m)
	for _, d := range e.Plain {
		if s, ok := d.(*Subscription); ok && setTerm(s) == setRetainedTerm {
			s.deliver(p)
		}
	}
	p.end()
}

// HasSubscription reports whether any node has a subscription to exactly this literal subject. Unlike
// [Account.HasInterest], it ignores wildcards that match.
func (a *Account) HasSubscription(subj string) bool {
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	exact := func(d destination) bool {
		in, ok := interestOf(d)
		return ok && in.Subject == subj
	}
	return slices.ContainsFunc(r.Plain, exact) ||
		slices.ContainsFunc(r.Queues, func(g subject.Group[destination]) bool { return slices.ContainsFunc(g.Members, exact) })
}

// Reach says who gets the copy of a retained message, beside the retained messages. No queue group does.
type Reach uint8

// The values of Reach.
const (
	ReachNone        Reach = iota
	ReachWatches           // those of this node; see [Leaf.WatchRetained]
	ReachSubscribers       // and watches
	ReachStreams           // and subscribers
)

// Retain is [LeafBatch.Publish] for a copy of a message that the leaf has retained. done is called like
// [Confirmation.Done], for the retained messages, unless the verdict refuses the message.
func (b *LeafBatch) Retain(m *LeafMsg, reach Reach, done func([]Lack)) Verdict {
	with := *m
	with.AllGroups, with.Groups, with.Request = false, nil, false
	with.Onward = reach != ReachStreams // head office's streams skip the copy as those of a site do
	with.route = func(p *Publisher, msg *message) bool {
		r := &Confirmation{Done: done}
		if p.acc.srv.wantsRetain(msg.hdr) && subject.ValidLiteral(msg.to) {
			stored := b.leaf.toRetain(msg)
			stored.src.confirmation = r
			p.retainHere(stored)
			p.copyRetained(msg)
		}
		r.seal()
		p.leaves.noStream = reach != ReachStreams
		if reach == ReachWatches {
			p.notifyWatches(msg)
		}
		return reach >= ReachSubscribers && p.route(p.cache.Lookup(msg.to), msg)
	}
	return b.Publish(&with)
}

// AbsentLeaf holds the subscriptions that a leaf had when it was last connected. It gets only messages at
// QoS 1 and 2, and is no interest for consumers or requests. It is not safe for concurrent use.
type AbsentLeaf struct {
	set    *HandlerSet
	subs   []*Subscription
	uplink bool
}

// NewAbsentLeaf returns a leaf without subscriptions, which the caller must close. uplink is set for
// an [Uplink]. missed is called for each message that the leaf would have got, unless an
// import's write takes it to the hub. missed must not block, or keep m.
func (a *Account) NewAbsentLeaf(uplink bool, missed func(m *Msg, retained bool)) *AbsentLeaf {
	if uplink {
		a.srv.uplinks.Add(1) // streams then say whether they export a message
	}
	return &AbsentLeaf{uplink: uplink, set: a.NewHandlerSet(func(m *Msg) {
		if r := m.pub.parent.first().leaves; r == nil || !r.claimed {
			missed(m, a.srv.wantsRetain(m.Header) && !m.pub.parent.src.retainedElsewhere())
		}
	})}
}

// Exported tells the handler of an [AbsentLeaf] whether a stream exports m to the hub.
func (m *Msg) Exported() bool { return m.pub.parent.isExported() }

// Subscribe adds a subscription. It ignores an invalid subject.
func (l *AbsentLeaf) Subscribe(in Interest) {
	if in.Queue != "" {
		in.Queue = leafGroup + in.Queue
	}
	if sub, err := l.set.handle(in.Subject, in.Queue, setAbsentTerm, guard.ParseAccess(in.Access)); err == nil {
		l.subs = append(l.subs, sub)
	}
}

// Close ends the subscriptions. Call it once.
func (l *AbsentLeaf) Close() {
	for _, sub := range l.subs {
		sub.Close()
	}
	if l.uplink {
		l.set.all.acc.srv.uplinks.Add(-1)
	}
}
