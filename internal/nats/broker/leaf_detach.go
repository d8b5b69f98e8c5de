package broker

import "strings"

// This file lets a leaf outlive the connection that it was made for.

// Detach ends the leaf's watches, and returns its subscriptions. They stay in effect until the caller
// closes them, or the leaf.
func (l *Leaf) Detach() (subs []*LeafSubscription) {
	l.cancelWatches()
	l.mu.Lock()
	defer l.mu.Unlock()
	for s := l.subs; s != nil; s = s.next {
		subs = append(subs, s)
	}
	return subs
}

// Retire is [LeafSubscription.Close] for a subscription that another one of the leaf has replaced. A
// publisher that has looked it up before its successor came still delivers to it.
func (s *LeafSubscription) Retire() {
	s.retired.Store(true)
	s.Close()
}

// standInGroup begins the queue groups of [Leaf.SubscribeStandIn]. No client can use such a name.
const standInGroup = "stand-in "

func isStandIn(group string) bool { return strings.HasPrefix(group, standInGroup) }

// SubscribeStandIn is a plain subscription, except that only one of the cluster's leaves with the same
// key gets each message. A subscription can so move to another node without a gap or a duplicate.
func (l *Leaf) SubscribeStandIn(subj, key string) (*LeafSubscription, error) {
	return l.subscribe(subj, leafGroup+standInGroup+key, "", 0, nil)
}

// LeafInterest holds the arguments with which a leaf has subscribed.
type LeafInterest struct {
	Subject string `json:"subject"`
	Queue   string `json:"queue,omitempty"`
	Leader  string `json:"leader,omitempty"` // the key of [Leaf.SubscribeLeader]
	Term    uint64 `json:"term,omitempty"`
	Access  string `json:"access,omitempty"`
}

// Plain reports whether the subscription belongs to no group.
func (in LeafInterest) Plain() bool { return in.Queue == "" && in.Leader == "" }

// Member returns the argument of [Leaf.SubscribeInterest] for a subscription without a Leader.
func (in LeafInterest) Member() Interest {
	return Interest{in.Subject, in.Queue, in.Term == setStandbyTerm, in.Access}
}

// Interest describes the subscription.
func (s *LeafSubscription) Interest() LeafInterest {
	in := LeafInterest{Subject: s.subject, Queue: QueueName(s.queue), Term: s.term, Access: s.access.Load().announced()}
	if IsLeaderGroup(s.queue) {
		in.Leader = LeaderKey(s.queue)
	}
	return in
}
