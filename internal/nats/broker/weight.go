package broker

import (
	"math/rand/v2"
	"strings"
	"sync/atomic"

	"petiole/internal/base/subject"
)

// This file lets one subscription stand for several members of a queue group at leaves.

// weight is the number of members that a subscription stands for. It changes only while the account's
// index is locked. The zero value is one member.
type weight struct{ extra atomic.Int32 }

// weightOf returns the number of members that d stands for.
func weightOf(d destination) int {
	switch s := d.(type) {
	case *LeafSubscription:
		return 1 + int(s.weight.extra.Load())
	case *PeerSubscription:
		return 1 + int(s.weight.extra.Load())
	}
	return 1
}

// AtLeaves reports whether the queue group of an [InterestChange] holds members at leaves.
func AtLeaves(group string) bool { return strings.HasPrefix(group, leafGroup) }

// SetWeight makes the subscription stand for n members of its queue group, and at least for one.
func (s *LeafSubscription) SetWeight(n int) { s.weight.set(s, &s.place, n) }

// SetWeight is [LeafSubscription.SetWeight] for a group that is [AtLeaves].
func (s *PeerSubscription) SetWeight(n int) { s.weight.set(s, &s.place, n) }

func (w *weight) set(d destination, at *place, n int) {
	if !AtLeaves(at.queue) {
		return
	}
	at.acc.index.Locked(func() {
		extra := int32(max(n, 1) - 1)
		if before := w.extra.Load(); before != extra && !at.closed.Load() {
			w.extra.Store(extra)
			at.acc.extraMembers.Add(int64(extra - before))
			at.acc.membersChanged(subject.Place[destination]{Subject: at.subject, Queue: at.queue, V: d}, int(extra-before))
		}
	})
}

// indexChanged is called for each change of the account's index, with the index locked.
func (a *Account) indexChanged(p subject.Place[destination], delta int) {
	if wantsMQTTCopies(p.V) {
		a.mqttCopies.Add(int64(delta))
	}
	if s, ok := p.V.(*clientSub); ok {
		s.indexed = delta > 0
	}
	n := weightOf(p.V)
	if n > 1 {
		a.extraMembers.Add(int64(delta * (n - 1)))
	}
	a.membersChanged(p, delta*n)
}

// deliverWeighted offers the message to a member that is drawn by weight, unless its queue is long.
func (p *Publisher) deliverWeighted(members []destination) bool {
	total := 0
	for _, d := range members {
		total += weightOf(d)
	}
	n := rand.IntN(total)
	for _, d := range members {
		n -= weightOf(d)
		if n < 0 {
			p.skipSlow = true
			taken := d.deliver(p)
			p.skipSlow = false
			return taken
		}
	}
	return false // a weight has just shrunk
}
