package broker

import (
	"strings"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/topic"
)

// An account's queue is the internal stream that stores messages for MQTT sessions. Only its leader
// knows which subjects it captures. So a confirmation succeeds only if that leader has seen the message,
// and had all its subscriptions in place at the time.

// servedQueue is one term in which this node leads an account's queue.
type servedQueue struct {
	name    string
	leading *Barrier
}

// ServeQueue declares that s has all the subscriptions of the account's queue, until stop is called.
// Call stop before closing them. leading checks that no other node has taken over the queue. It is nil
// if none can.
func (s *HandlerSet) ServeQueue(name string, leading *Barrier) (stop func()) {
	q := &servedQueue{name, leading}
	s.all.acc.queue.Store(q)
	return func() { s.all.acc.queue.CompareAndSwap(q, nil) }
}

// ExpectQueue returns an expectation for the account's queue. It covers all subjects, until Set(nil).
func (a *Account) ExpectQueue(name string) *Expectation {
	x := &Expectation{acc: a, stream: name, queue: true, reason: reasonNotServing}
	x.Set([]string{">"})
	return x
}

// QueueLocator returns the name of an account's queue, or "" if the cluster has none. leader is the
// other node that leads it, or nil. A QueueLocator must not block.
type QueueLocator func(account string) (name string, leader ConfirmationPeer)

// LocateQueues makes confirmations wait for the queues that other nodes lead.
func (s *Server) LocateQueues(locate QueueLocator) { s.locateQueue.Store(&locate) }

// askQueueLeader sends the current message to the node that leads the account's queue. Call it only
// if this node does not.
func (p *Publisher) askQueueLeader(r *Confirmation) {
	locate := p.acc.srv.locateQueue.Load()
	if locate == nil {
		return
	}
	name, leader := (*locate)(p.acc.name)
	switch t := (target{stream: accounts.StreamID{Account: p.acc.name, Name: name}}); {
	case name == "":
		p.acc.confirmNoQueue(r, *locate)
	case leader == nil:
		r.expect(t, reasonNotServing)
	default:
		p.joinFor(leader, r, t)
	}
}

// hasSeen is called after the routing of a message, on the value that a.queue had before it. It reports
// whether this node has served the queue throughout. If the queue has not taken the message, r waits
// until the node knows that it still leads: a successor may have further subscriptions.
func (q *servedQueue) hasSeen(a *Account, r *Confirmation) bool {
	if q == nil || a.queue.Load() != q {
		return false
	}
	if q.leading != nil {
		q.leading.Confirm(r.joinIfAbsent(target{stream: accounts.StreamID{Account: a.name, Name: q.name}}))
	}
	return true
}

// noteServed is called when a client or a leaf of this server has taken the current message for a queue group. If the
// queue refuses the message, a retry must not store it for that group too. Nothing confirms that a member on another
// node has got its copy, so the retry serves such a group again: a duplicate is better than a loss.
func (p *Publisher) noteServed(group string) {
	if r := p.src.confirmation; r != nil && strings.HasPrefix(group, topic.SharePrefix) {
		r.served = append(r.served, accounts.StreamID{Account: p.acc.name, Name: group})
	}
}

// takenIn returns the queue groups for which this cluster's queue of a must not store the message.
func (r *Confirmation) takenIn(a *Account) (taken []string) {
	if r.relayed || len(r.Only) == 0 {
		return r.taken
	}
	for _, g := range r.Only[0].served {
		if g.Account == a.name {
			taken = append(taken, g.Name)
		}
	}
	return taken
}
