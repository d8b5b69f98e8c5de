package broker

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
)

// AnyLeader is the prefix of the internal queue groups that hold leader subscriptions; see
// [Account.SubscribeLeader]. Inside a cluster, leader subscriptions with the same key form the
// group AnyLeader+key. Other clusters see all of them as one group, named just AnyLeader. No client
// can join such a group, because a queue name cannot contain a space.
const AnyLeader = " "

// IsLeaderGroup reports whether the named queue group is an internal one that holds subscriptions
// made with [Account.SubscribeLeader].
func IsLeaderGroup(queue string) bool { return strings.HasPrefix(queue, AnyLeader) }

// LeaderKey returns the key that was passed to [Account.SubscribeLeader], given the name of the
// resulting queue group.
func LeaderKey(queue string) string { return queue[len(AnyLeader):] }

// AppendLeaderGroups appends to dst the queue groups of leader subscriptions (see
// [Account.SubscribeLeader]) that must get m, a message from another server.
func (p *Publisher) AppendLeaderGroups(dst []string, m *Forwarded) []string {
	if slices.Contains(m.Groups, AnyLeader) {
		for _, g := range p.cache.Lookup(m.Target()).Queues {
			if IsLeaderGroup(g.Name) {
				dst = append(dst, g.Name)
			}
		}
		return dst
	}
	for _, name := range m.Groups {
		if IsLeaderGroup(name) {
			dst = append(dst, name)
		}
	}
	return dst
}

// LeaderSubject returns the subject, possibly with wildcards, of a leader subscription that matches
// m, a message from another server. claim is the name of the subscription's queue group.
func (p *Publisher) LeaderSubject(m *Forwarded, claim string) string {
	for _, g := range p.cache.Lookup(m.Target()).Queues {
		if g.Name == claim {
			switch s := g.Members[0].(type) {
			case *Subscription:
				return s.subject
			case *PeerSubscription:
				return s.subject
			case *LeafSubscription:
				return s.subject
			}
		}
	}
	return ""
}

// SubscribeLeader registers a leader subscription: a handler that competes with those of other
// nodes. Of the cluster's matching leader subscriptions with the same key, only the one with the
// highest term gets a message. Another cluster gets the message only if none matches in this
// cluster. Outside a cluster this is an ordinary handler.
func (a *Account) SubscribeLeader(subj, key string, term uint64, h Handler) (*Subscription, error) {
	subs, err := a.ResubscribeLeader(nil, []string{subj}, key, term, h)
	if err != nil {
		return nil, err
	}
	return subs[0], nil
}

// ResubscribeLeader atomically changes the subjects of a handler that was registered with
// [Account.SubscribeLeader]. See [Account.Rehandle].
func (a *Account) ResubscribeLeader(subs []*Subscription, subjects []string, key string, term uint64, h Handler) ([]*Subscription, error) {
	if !a.Clustered() {
		return a.Rehandle(subs, subjects, h)
	}
	return a.rehandle(subs, subjects, AnyLeader+key, term, h)
}

// deliverLeader delivers the message to the one of the competing leader subscriptions (see
// [Account.SubscribeLeader]) that is live and has the highest term. If terms are equal, the
// subscription on this node wins.
func (p *Publisher) deliverLeader(claims []destination) bool {
	var best destination
	var term uint64
	for _, d := range claims {
		switch s := d.(type) {
		case *Subscription:
			if !s.closed.Load() && s.term >= term {
				best, term = s, s.term
			}
		case *LeafSubscription:
			if !s.closed.Load() && s.term >= term {
				best, term = s, s.term
			}
		case *PeerSubscription:
			if s.live() && (best == nil || s.term > term) {
				best, term = s, s.term
			}
		}
	}
	return best != nil && p.give(best)
}

// hasLeader reports whether a subscription made with [Account.SubscribeLeader] has exactly this
// subject.
func (a *Account) hasLeader(subj string) bool {
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	return slices.ContainsFunc(r.Queues, func(g subject.Group[destination]) bool {
		return IsLeaderGroup(strings.TrimPrefix(g.Name, remoteGroup)) && a.index.Exact(subj, g.Name) > 0
	})
}
