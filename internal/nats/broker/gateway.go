package broker

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// Gateway is a peer that represents another cluster.
type Gateway interface {
	Peer
	// RTT returns the round-trip time to the cluster.
	RTT() time.Duration
}

// remoteGroup is prepended to a queue group's name in the subject index to hold the group's members
// in other clusters. They form a separate group, so that they do not affect the random choice among
// this cluster's members.
const remoteGroup = "\t"

// SubscribeGateway forwards messages on subj to another cluster. A queue group there gets a message
// only if no member in this cluster takes it.
func (a *Account) SubscribeGateway(g Gateway, subj, queue string, term uint64, access string) (*PeerSubscription, error) {
	s := &PeerSubscription{acc: a, subject: subj, peer: g, gateway: g, group: queue}
	s.access.Store(newAccess(guard.ParseAccess(access)))
	if queue != "" {
		s.queue = remoteGroup + queue
	}
	if IsLeaderGroup(queue) {
		s.key = AnyLeader + subj
	} else if term != LinkTerm {
		s.setTerm = term
	}
	defer a.recent.remove(subj)
	return s.open()
}

// hasGroup reports whether a queue group has members in this cluster or at its leaves.
func hasGroup(e *subject.Entry[destination], name string) bool {
	return slices.ContainsFunc(e.Queues, func(g subject.Group[destination]) bool {
		return g.Name == name || g.Name[:1] == leafGroup && g.Name[1:] == name || name == AnyLeader && IsLeaderGroup(g.Name)
	})
}

// deliverRemote gives the message to the nearest other cluster whose members of the named queue group
// take it. As within a cluster, members that are away come last.
func (p *Publisher) deliverRemote(e *subject.Entry[destination], name string) bool {
	g := findGroup(e, remoteGroup, name)
	if g == nil {
		return false
	}
	candidates := make([]*PeerSubscription, 0, 8)
	for _, d := range g.Members {
		s := d.(*PeerSubscription)
		if s.mustRefuse(p) {
			p.noteWithheld(name)
		} else if s.live() {
			candidates = append(candidates, s)
		}
	}
	for len(candidates) > 0 {
		best := slices.MinFunc(candidates, func(a, b *PeerSubscription) int {
			return cmp.Or(cmp.Compare(remoteRank(a.setTerm), remoteRank(b.setTerm)), cmp.Compare(a.gateway.RTT(), b.gateway.RTT()))
		})
		if p.give(best) {
			return true
		}
		candidates = slices.DeleteFunc(candidates, func(s *PeerSubscription) bool { return s == best })
	}
	return false
}

// remoteRank orders a group's members by their set's term: connected ones, those that keep the message
// for later, and those that only count its loss.
func remoteRank(term uint64) int {
	switch {
	case term == setAbsentTerm:
		return 2
	case isStandbyTerm(term):
		return 1
	}
	return 0
}

// ReplyPrefix begins a reply subject of the form _GR_.CLUSTER.NODE.X. When a request crosses a
// gateway, such a subject replaces its original reply subject X. Publishing to it is like
// publishing to X, except that the requester's CLUSTER gets the message even if the requester's
// subscription to X is not known here yet.
const ReplyPrefix = guard.GatewayPrefix

// CrossedGateway reports whether a request with this reply subject came from another cluster.
func CrossedGateway(reply []byte) bool { return bytes.HasPrefix(reply, []byte(ReplyPrefix)) }

// SetGateways enables the routing of reply subjects that begin with [ReplyPrefix]. find returns the
// gateway for such a subject's CLUSTER token, or nil. It must not block.
func (s *Server) SetGateways(find func(cluster []byte) Gateway) { s.gateways.Store(&find) }

// mappedReply holds the parts of a reply subject that has crossed a gateway:
// _GR_.CLUSTER.NODE.SUBJECT.
type mappedReply struct{ cluster, node, subject []byte }

// parseReply splits a subject of the form _GR_.CLUSTER.NODE.SUBJECT. It reports false if subj has
// another form or the server has no gateways.
func (s *Server) parseReply(subj []byte) (r mappedReply, ok bool) {
	if s.gateways.Load() == nil || !CrossedGateway(subj) {
		return r, false
	}
	r.cluster, subj, _ = bytes.Cut(subj[len(ReplyPrefix):], []byte("."))
	r.node, r.subject, ok = bytes.Cut(subj, []byte("."))
	return r, ok && !CrossedGateway(r.subject)
}

// gatewayOf returns the gateway to the reply's cluster, or nil.
func (s *Server) gatewayOf(r mappedReply) Gateway { return (*s.gateways.Load())(r.cluster) }

// routeReply routes a message whose subject begins with [ReplyPrefix], and reports whether a
// receiver took it.
func (p *Publisher) routeReply(m message) bool {
	r, _ := p.acc.srv.parseReply(m.to)
	if bytes.Equal(m.to, m.subj) {
		m.subj = r.subject
	}
	m.to = r.subject
	g := p.acc.srv.gatewayOf(r)
	if g != nil && (m.src.trace == nil || !m.src.trace.Only) {
		p.copyFor(g).node = r.node
	}
	switch e := p.cache.Lookup(r.subject); {
	case e.Empty():
		p.begin(&m)
		p.several = false
		p.end()
		return g != nil
	case m.src.trace != nil:
		return p.routeTraced(e, &m) || g != nil
	default:
		return p.route(e, &m) || g != nil
	}
}

// replyGrace is how long the reply subject of a request from another cluster is assumed to have a
// subscriber. The requester's subscription is announced on another connection, and may arrive after
// the request.
const replyGrace = 2 * time.Second

// recentReplies remembers the reply subjects of recent requests that other clusters have forwarded
// to this node's handlers. Each counts as having a subscriber until the requester's subscription
// arrives or replyGrace has passed.
type recentReplies struct {
	mu       sync.Mutex
	new, old map[string]time.Time
	rotated  time.Time
}

func (r *recentReplies) add(reply []byte) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.new == nil || now.Sub(r.rotated) > replyGrace {
		r.old, r.new, r.rotated = r.new, make(map[string]time.Time), now
	}
	r.new[string(reply)] = now
}

func (r *recentReplies) has(reply string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, ok := r.new[reply]
	if !ok {
		at, ok = r.old[reply]
	}
	return ok && time.Since(at) <= replyGrace
}

// remove forgets the reply subjects that match filter, the subject of a subscription.
func (r *recentReplies) remove(filter string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, generation := range [...]map[string]time.Time{r.new, r.old} {
		if subject.ValidLiteral(filter) {
			delete(generation, filter)
			continue
		}
		maps.DeleteFunc(generation, func(inbox string, at time.Time) bool {
			return time.Since(at) > replyGrace || subject.Matches(filter, inbox)
		})
	}
}

// GrantGrace makes the reply subject of a request from another cluster count as having a
// subscriber, until the requester's subscription arrives or replyGrace has passed. Call it as soon
// as the request reaches this node. After a delay, that subscription may already have come and
// gone, and would be wrongly assumed to exist.
func (p *Publisher) GrantGrace(reply []byte) {
	a := p.acc
	if r, ok := a.srv.parseReply(reply); ok && !a.HasInterest(text(r.subject)) {
		a.recent.add(r.subject)
		if a.HasInterest(text(r.subject)) { // the subscription arrived meanwhile, so nothing needs to be assumed
			a.recent.remove(text(r.subject))
		}
	}
}

// Abandoned reports whether the requester in another cluster has stopped waiting: reply names a
// connected cluster (see [ReplyPrefix]) and has no subscriber.
func (a *Account) Abandoned(reply []byte) bool {
	r, ok := a.srv.parseReply(reply)
	return ok && a.srv.gatewayOf(r) != nil && !a.replyHasInterest(r)
}

// replyHasInterest is [Account.HasInterest] for a subject that begins with [ReplyPrefix]. It checks
// the recent reply subjects in a.recent first, and the subject index second. An entry leaves
// a.recent only after its subscription is in the index, so a subscription that arrives between the
// two checks is not missed.
func (a *Account) replyHasInterest(r mappedReply) bool {
	return a.recent.has(text(r.subject)) && a.srv.gatewayOf(r) != nil || a.HasInterest(text(r.subject))
}

// awaitReply is [Publisher.Await] for a subject that begins with [ReplyPrefix]. r holds the parts
// of that subject.
func (p *Publisher) awaitReply(to []byte, r mappedReply, done <-chan struct{}) bool {
	for p.acc.HasInterest(text(to)) {
		g := p.acc.srv.gatewayOf(r)
		if g == nil {
			return p.Await(r.subject, done)
		}
		if !g.Behind() {
			return !p.Congested(text(r.subject)) || p.Await(r.subject, done)
		}
		g.Await(Wait{Patience: p.acc.srv.stallMax, Done: done})
		select {
		case <-done:
			return false
		default:
		}
	}
	return false
}

// foreignMark travels in [Forwarded.Groups]. No queue group has this name.
const foreignMark = "\r"

// MarkForeign says that a message from another cluster names one of that cluster's edges, whose name
// an edge of this cluster has too. Leaves see the mark as [LeafMsg.Foreign], at every node.
func (m *Forwarded) MarkForeign() { m.Groups = append(m.Groups, foreignMark) }

// Foreign reports whether the message has the mark of [Forwarded.MarkForeign].
func (m *Forwarded) Foreign() bool { return slices.Contains(m.Groups, foreignMark) }
