package mqttsession

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"petiole/internal/nats/access/guard"
)

// This file applies permissions when a message is queued. Each subscription stores its access, and only
// subscriptions with equal access share a backlog. So a message that a session may not get takes none of its room,
// and a later permission does not reveal it.
//
// A subscription whose access changes keeps the messages that wait for it, in a backlog of its own. It shares one
// again when it has none left at the end of a connection. So does one that changes to QoS 0 while it has more
// messages than packet identifiers. That backlog takes no new ones.
//
// The members of a group share one backlog. So a member remembers its former access for as long as the queue has
// messages from that time.

// carried lists the messages that waited for a subscription when its access changed.
type carried struct {
	since uint64   // the access applies from this sequence on; 0 if nothing was carried
	seqs  []uint64 // ascending, and below since
	qos   byte     // the subscription's former QoS, if it has 0 now
}

// queuedQoS returns the highest QoS at which the subscription gets the messages of its backlog.
func (sub *subscription) queuedQoS() byte { return cmp.Or(sub.QoS, sub.carried.qos) }

// formerAccess is the access that a member of a group had for the messages below a sequence.
type formerAccess struct {
	before uint64
	access guard.Access
}

// keepAccess records a member's access before it changes.
func (m *Machine) keepAccess(sub *subscription) {
	st := m.env.Store.State()
	sub.former = slices.DeleteFunc(sub.former, func(f formerAccess) bool { return st.Msgs == 0 || f.before <= st.First })
	if n := len(sub.former); st.Msgs > 0 && (n == 0 || sub.former[n-1].before <= st.Last) {
		sub.former = append(sub.former, formerAccess{st.Last + 1, sub.Access})
	}
}

// WasDenied reports whether the shared subscription with that filter had no access to a message when it was queued.
// A connection has a new permission before its session does, so the session's present access counts too.
func (s *Session) WasDenied(filter string, seq uint64, subj string) bool {
	sub := s.subs[filter]
	if sub == nil {
		return false
	}
	access := sub.Access
	if i := slices.IndexFunc(sub.former, func(f formerAccess) bool { return seq < f.before }); i >= 0 {
		access = sub.former[i].access
	}
	return !guard.Accessible(access, subj)
}

// key returns the key of the subscription's backlog, or "" if it needs none. The members of a group share one,
// whatever their access.
func (sub *subscription) key() string {
	key := backlogKey(&sub.Subscription)
	if key == "" && sub.carried.since == 0 || sub.Group != "" {
		return key
	}
	key += sub.Access.Key()
	if sub.carried.since != 0 {
		key += fmt.Sprintf("\r%d %q %q", sub.carried.since, sub.session.ClientID, sub.Filter)
	}
	if sub.noEcho {
		key += "\v" + sub.session.ownOrigin()
	}
	return key
}

// carriedSeqs returns the carried messages that the session has not taken yet. Some may be dropped.
func (sub *subscription) carriedSeqs() []uint64 {
	i, _ := slices.BinarySearch(sub.carried.seqs, sub.next)
	return sub.carried.seqs[i:]
}

// subscribeAll adds or replaces the subscriptions of an update, each with the access that it has after the update.
func (m *Machine) subscribeAll(s *Session, c *Update) {
	permits := map[string]guard.Access{}
	for _, p := range c.Permits {
		permits[p.Filter] = p.Access
	}
	for i := range c.Subscribed {
		next := &c.Subscribed[i]
		if a, ok := permits[next.Filter]; ok {
			next.Access = a
		} else if sub := s.subs[next.Filter]; sub != nil {
			next.Access = sub.Access
		}
		m.subscribe(s, next)
	}
}

// permit changes the access of subscriptions.
func (m *Machine) permit(s *Session, list []Permit) {
	for _, p := range list {
		if sub := s.subs[p.Filter]; sub != nil && !sub.Access.Equal(p.Access) {
			next := sub.Subscription
			next.Access = p.Access
			m.subscribe(s, &next)
			if sub.Group != "" && !s.Connected && p.Access.Equal(guard.NoAccess) {
				m.recall(s, sub.Filter)
			}
			m.touch(s)
		}
	}
}

// waitingFor returns the entries that wait for an unshared subscription with a backlog.
func (m *Machine) waitingFor(sub *subscription) []entry {
	m.trimGone(sub.backlog)
	return sub.backlog.entries[sub.backlog.find(sub.next):]
}

// move replaces an unshared subscription with one that needs another backlog, and keeps the messages that wait.
func (m *Machine) move(sub *subscription, c *Subscription, noEcho bool) {
	next := &subscription{Subscription: *c, session: sub.session, noEcho: noEcho, next: m.env.Store.State().Last + 1}
	waiting := m.waitingFor(sub)
	if len(waiting) > 0 {
		next.carried.since, next.next = next.next, waiting[0].seq
		if c.QoS == 0 {
			next.carried.qos = sub.queuedQoS()
		}
	}
	m.join(next)
	if next.backlog != nil {
		next.backlog.caughtUp++
	}
	for _, e := range waiting {
		next.carried.seqs = append(next.carried.seqs, e.seq)
		m.push(next.backlog, e.seq, e.qos)
	}
	m.leave(sub)
	sub.session.insert(next)
}

// rejoin ends the session's own backlogs that are empty.
func (m *Machine) rejoin(s *Session) {
	for _, sub := range s.subs {
		if sub.carried.since != 0 && len(m.waitingFor(sub)) == 0 {
			m.move(sub, &sub.Subscription, sub.noEcho)
		}
	}
}

// EachSubscription returns the session's subscriptions in no particular order. The caller must not change them.
func (s *Session) EachSubscription() iter.Seq[*Subscription] {
	return func(yield func(*Subscription) bool) {
		for _, sub := range s.subs {
			if !yield(&sub.Subscription) {
				return
			}
		}
	}
}
