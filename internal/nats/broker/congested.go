package broker

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
)

// NewProbe returns a Publisher that publishes nothing, and is used only for calling Congested and
// Await. It checks on behalf of messages that came over a route or, if gateway is true, over a
// gateway. It ignores the servers that such messages would not be forwarded to.
func (a *Account) NewProbe(gateway bool) *Publisher {
	p := newPublisher(a, nil)
	p.base.via = viaRoute
	if gateway {
		p.base.via = viaGateway
	}
	return p
}

// Congested reports whether a receiver of the subject has such a long queue that publishers would
// wait for it. A caller with many messages should retry after a few milliseconds, or use
// [Publisher.Await]. A client that has stopped reading counts too, until it is disconnected.
//
// A long queue to another server always counts, because all traffic shares that connection. So do
// the slow readers that such a server reports. Among clients and leaves, only the most specific
// matching subscriptions count, so a monitor that subscribes with a wider wildcard does not affect
// the result. The link to an edge counts only if it is the one receiver, so that a slow line does not
// hold up a broadcast. A queue group is congested only if all its members are.
func (p *Publisher) Congested(to string) bool {
	if r, ok := p.acc.srv.parseReply(bytesOf(to)); ok {
		g := p.acc.srv.gatewayOf(r)
		return g != nil && g.Behind() || p.Congested(text(r.subject))
	}
	if acc, reply, ours := p.acc.resolveResponse(to); ours {
		if acc == nil {
			return false
		}
		q := p.borrow(acc)
		defer q.release()
		return q.Congested(reply)
	}
	return p.acc.isPaused(to) || p.lags(bytesOf(to)) || !p.base.via.fromPeer() && slices.ContainsFunc(p.acc.streamRoutes(to), func(x *importRoute) bool {
		return x.congested(p, to)
	})
}

// congested reports whether the subject is congested in the account that the import leads to. It
// requires a subscriber to exactly that subject there. Wildcard subscribers alone are taken for
// monitors, which must not slow the sender down.
func (x *importRoute) congested(p *Publisher, to string) bool {
	q := p.borrow(x.into)
	defer q.release()
	to = x.mapSubject(to)
	return best(q.cache.Lookup(bytesOf(to))) == precisionOf(to) && q.lags(bytesOf(to))
}

// Await waits until the subject is not [Publisher.Congested]. It reports false if the subject has
// no subscriber any more, or if done is closed first.
func (p *Publisher) Await(to []byte, done <-chan struct{}) bool {
	if r, ok := p.acc.srv.parseReply(to); ok {
		return p.awaitReply(to, r, done)
	}
	if acc, reply, ours := p.acc.resolveResponse(text(to)); ours {
		if acc == nil {
			return false
		}
		q := p.borrow(acc)
		defer q.release()
		return q.Await([]byte(reply), done)
	}
	for {
		e := p.cache.Lookup(to)
		if e.Empty() {
			return false
		}
		switch c, peer := p.slowReceiver(e, to); {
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

// lags reports whether a receiver of the subject has a queue that is too long.
func (p *Publisher) lags(to []byte) bool {
	c, peer := p.slowReceiver(p.cache.Lookup(to), to)
	return c != nil || peer != nil
}

// slowReceiver looks for a receiver whose queue is too long in e, the subscriptions that match the
// subject. If that receiver is a client, it returns the client. If it is another server or a leaf,
// it returns the queue. It returns two nils if all receivers keep up.
func (p *Publisher) slowReceiver(e *subject.Entry[destination], to []byte) (*client, Backlog) {
	best := best(e)
	for _, d := range e.Plain {
		switch s := d.(type) {
		case *clientSub:
			if s.precision == best && s.congested() {
				return s.c, nil
			}
		case *LeafSubscription:
			if b := s.backlog(to); b != nil && s.precision == best && (s.leaf.traits.pausesAllConsumers || isLinkReply(to) || hasOneReceiver(e)) {
				return nil, b
			}
		case *PeerSubscription:
			if !p.base.via.reachesPeer(s) {
				continue
			}
			if b := s.consumerBacklog(to); b != nil {
				return nil, b
			}
		}
	}
next:
	for i := range e.Queues {
		name, members := e.Queues[i].Name, e.Queues[i].Members
		if precision(members) < best || name[:1] == leafGroup && findGroup(e, "", name[1:]) != nil ||
			strings.HasPrefix(name, spareGroup) && hasGroup(e, bareGroup(name)) {
			continue
		}
		var c *client
		var peer Backlog
		connected := slices.ContainsFunc(members, func(d destination) bool { return !isStandby(d) })
		for _, d := range members {
			if connected && isStandby(d) { // it relieves no connected member
				continue
			}
			switch s := d.(type) {
			case *clientSub:
				if !s.congested() {
					continue next
				}
				c = s.c
			case *LeafSubscription:
				peer = s.backlog(to)
				if peer == nil {
					continue next
				}
			case *PeerSubscription:
				if !p.base.via.reachesPeer(s) {
					continue
				}
				peer = s.consumerBacklog(to)
				if peer == nil {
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

// best returns how specific the most specific client subscription in e is, as ranked by
// [subject.Precision].
func best(e *subject.Entry[destination]) int32 {
	best := precision(e.Plain)
	for i := range e.Queues {
		best = max(best, precision(e.Queues[i].Members))
	}
	return best
}

// hasOneReceiver reports whether at most one of the most specific subscriptions and queue groups in e
// gets a message.
func hasOneReceiver(e *subject.Entry[destination]) bool {
	best, n := best(e), 0
	for i := range e.Plain {
		if precision(e.Plain[i:i+1]) == best {
			n++
		}
	}
	for i := range e.Queues {
		if precision(e.Queues[i].Members) == best {
			n++
		}
	}
	return n <= 1
}

// precision returns how specific the most specific subscription in list is, as ranked by
// [subject.Precision]. Only the subscriptions of connected clients count, here or on other
// servers. It returns -1 if there is none.
func precision(list []destination) int32 {
	best := int32(-1)
	for _, d := range list {
		if term := setTerm(d); term != 0 && term != setConnectedTerm {
			continue
		}
		switch s := d.(type) {
		case *clientSub:
			best = max(best, s.precision)
		case *LeafSubscription:
			if !IsLeaderGroup(s.queue) {
				best = max(best, s.precision)
			}
		case *PeerSubscription:
			if !IsLeaderGroup(s.group) {
				best = max(best, s.precision)
			}
		}
	}
	return best
}

func (s *clientSub) congested() bool { return s.c.congested() }

func (c *client) congested() bool {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	return !c.out.closed && c.out.pending >= c.srv.stallFrom
}
