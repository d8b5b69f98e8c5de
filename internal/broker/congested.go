package broker

import (
	"slices"

	"petiole/internal/subject"
)

// NewProbe returns a Publisher that only answers Congested and Await, for messages that have come
// over a route or through a gateway. It ignores the peers that those do not reach.
func (a *Account) NewProbe(gateway bool) *Publisher {
	p := newPublisher(a, nil)
	if p.base.via = viaRoute; gateway {
		p.base.via = viaGateway
	}
	return p
}

// Congested reports whether who gets what is delivered to the subject has so much
// pending that publishers would be held back for it. Who has much to deliver should
// wait a few milliseconds and ask again, or [Publisher.Await] it. A client that takes
// nothing any more counts as well: it is disconnected in the end.
//
// Peers count, as the way to them is everybody's, with the slow readers that they report, and
// those whose subscriptions name the subject most precisely. Others, such as
// somebody who looks at everything, only listen in: they neither hold up what is not
// for them nor hurry it along. Of a queue group one member that keeps up will do.
func (p *Publisher) Congested(to string) bool {
	if r, ok := p.acc.srv.parseReply(bytesOf(to)); ok {
		g := p.acc.srv.gatewayOf(r)
		return g != nil && g.Behind() || p.Congested(text(r.subject))
	}
	if acc, reply, ours := p.acc.follow(to); ours {
		if acc == nil {
			return false
		}
		q := p.inside(acc)
		defer q.back()
		return q.Congested(reply)
	}
	return p.lags(bytesOf(to)) || !p.base.via.fromPeer() && slices.ContainsFunc(p.acc.streamsOf(to), func(x *passage) bool {
		return x.congested(p, to)
	})
}

// congested reports whether who listens to exactly the subject in the importing account is
// congested. Whoever hears more there listens in.
func (x *passage) congested(p *Publisher, to string) bool {
	q := p.inside(x.into)
	defer q.back()
	to = x.lead(to)
	return best(q.cache.Lookup(bytesOf(to))) == subject.Precision(to) && q.lags(bytesOf(to))
}

// Await waits until what is delivered to the subject is not [Publisher.Congested].
// It reports false if nobody listens any more, or if done is closed before.
func (p *Publisher) Await(to []byte, done <-chan struct{}) bool {
	if r, ok := p.acc.srv.parseReply(to); ok {
		return p.awaitReply(to, r, done)
	}
	if acc, reply, ours := p.acc.follow(text(to)); ours {
		if acc == nil {
			return false
		}
		q := p.inside(acc)
		defer q.back()
		return q.Await([]byte(reply), done)
	}
	for {
		e := p.cache.Lookup(to)
		if e.Empty() {
			return false
		}
		switch c, peer := p.laggard(e, to); {
		case c != nil:
			below(&c.out, c.out.low, done)
		case peer != nil:
			peer.Await(Wait{Patience: p.acc.srv.stallMax, Done: done})
		default:
			return true
		}
		select {
		case <-done:
			return false
		default:
		}
	}
}

// lags reports whether a receiver of the subject is congested.
func (p *Publisher) lags(to []byte) bool {
	c, peer := p.laggard(p.cache.Lookup(to), to)
	return c != nil || peer != nil
}

// laggard returns a client or a peer that congests what is delivered by e; nil if none does.
func (p *Publisher) laggard(e *subject.Entry[destination], to []byte) (*client, Backlog) {
	best := best(e)
	for _, d := range e.Plain {
		switch s := d.(type) {
		case *clientSub:
			if s.precision == best && s.congested() {
				return s.c, nil
			}
		case *PeerSubscription:
			if b := s.backlog(to); b != nil && p.base.via.reachesPeer(s) {
				return nil, b
			}
		}
	}
next:
	for i := range e.Queues {
		members := e.Queues[i].Members
		if precision(members) < best {
			continue
		}
		var c *client
		var peer Backlog
		for _, d := range members {
			switch s := d.(type) {
			case *clientSub:
				if !s.congested() {
					continue next
				}
				c = s.c
			case *PeerSubscription:
				if !p.base.via.reachesPeer(s) {
					continue
				}
				if peer = s.backlog(to); peer == nil {
					continue next
				}
			default:
				continue next
			}
		}
		if c != nil || peer != nil {
			return c, peer
		}
	}
	return nil, nil
}

// best returns the precision of the most precise subscriptions of clients.
func best(e *subject.Entry[destination]) int {
	best := precision(e.Plain)
	for i := range e.Queues {
		best = max(best, precision(e.Queues[i].Members))
	}
	return best
}

// precision returns that of the most precise subscription of clients, here or at peers.
func precision(list []destination) int {
	best := -1
	for _, d := range list {
		switch s := d.(type) {
		case *clientSub:
			best = max(best, s.precision)
		case *PeerSubscription:
			if !IsClaim(s.group) {
				best = max(best, s.precision)
			}
		}
	}
	return best
}

func (s *clientSub) congested() bool {
	c := s.c
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	return !c.out.closed && c.out.pending >= c.srv.stallFrom
}
