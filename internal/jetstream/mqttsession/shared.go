package mqttsession

import (
	"cmp"
	"iter"
	"slices"
)

// This file gives the messages of a shared subscription to its members. The queue gets only those that the
// access of some member permits. A connection declines a message that its client cannot get, and
// the message returns to the backlog for the other members.

// offer is a shared message that a member has taken from its backlog.
type offer struct {
	seq      uint64
	qos      byte     // as published
	declined []uint64 // the epochs of the connections that cannot get it
}

// loan is what a flight needs to return its message to a shared subscription.
type loan struct {
	offer
	group string
}

// findReturned returns the index of the first returned message at or after seq.
func (b *backlog) findReturned(seq uint64) int {
	i, _ := slices.BinarySearchFunc(b.returned, seq, func(o offer, seq uint64) int { return cmp.Compare(o.seq, seq) })
	return i
}

func (m *Machine) removeReturned(b *backlog, i int) {
	m.release(b.returned[i].seq)
	b.returned = removeAt(b.returned, i)
	m.dirtyFloors[b.key] = struct{}{}
}

// nextShared returns the oldest message that a member may take, or 0. If that is a returned message, i
// is its index. Otherwise i is -1.
func (sub *subscription) nextShared() (seq uint64, i int) {
	b := sub.backlog
	for i = b.findReturned(sub.unseen); i < len(b.returned); i++ {
		o := &b.returned[i]
		if !slices.Contains(o.declined, sub.session.Epoch) {
			return o.seq, i
		}
		sub.unseen = o.seq + 1
	}
	if len(b.entries) > 0 {
		seq = b.entries[0].seq
	}
	return seq, -1
}

func (sub *subscription) hasShared() bool {
	seq, _ := sub.nextShared()
	return seq != 0
}

// oldestShared returns the subscription that may take the oldest message, or nil, and that message.
func (m *Machine) oldestShared(shared []*subscription) (oldest *subscription, seq uint64) {
	for _, sub := range shared {
		m.trimGone(sub.backlog)
		next, _ := sub.nextShared()
		if next != 0 && (oldest == nil || cmp.Or(cmp.Compare(next, seq), cmp.Compare(sub.Filter, oldest.Filter)) < 0) {
			oldest, seq = sub, next
		}
	}
	return oldest, seq
}

// share offers a shared backlog to its connected members in turn, beginning with one that a hash of
// seq selects.
func (m *Machine) share(b *backlog, seq uint64) {
	n, first := uint64(len(b.online)), seq*0x9E3779B97F4A7C15>>32
	for i, idle := uint64(0), uint64(0); idle < n && len(b.returned)+len(b.entries) > 0; i++ {
		sub := b.online[(first+i)%n]
		idle++
		if sub.session.hasRoom() && sub.hasShared() {
			m.takeShared(sub)
			idle = 0
		}
		m.ready(sub.session)
	}
	m.reportWaiting(b)
}

// takeShared puts a member's next message in flight. There must be one.
func (m *Machine) takeShared(sub *subscription) {
	b := sub.backlog
	launch := func(o offer) {
		m.launch(sub.session, flight{seq: o.seq, via: sub.Filter, qos: min(o.qos, sub.QoS), loan: &loan{o, b.group}})
	}
	seq, i := sub.nextShared()
	if i >= 0 {
		launch(b.returned[i])
		m.removeReturned(b, i)
		return
	}
	launch(offer{seq: seq, qos: b.entries[0].qos})
	m.setFloor(b, seq+1)
	m.pop(b)
}

// giveBack returns the message of a flight to its shared subscription, if both still exist. It adds the
// backlog to changed, which the caller passes to shareAll.
func (m *Machine) giveBack(f *flight, changed []*backlog) []*backlog {
	l := f.loan
	f.loan = nil
	if l == nil {
		return changed
	}
	b := m.backlogs[groupKey(l.group)]
	if _, stored := m.refs[f.seq]; !stored || b == nil {
		return changed
	}
	l.declined = slices.DeleteFunc(l.declined, func(epoch uint64) bool { return m.byEpoch[epoch] == nil })
	b.returned = slices.Insert(b.returned, b.findReturned(l.seq), l.offer)
	m.retain(l.seq)
	m.dirtyFloors[b.key] = struct{}{}
	for _, sub := range b.online {
		sub.unseen = min(sub.unseen, l.seq)
	}
	if slices.Contains(changed, b) {
		return changed
	}
	return append(changed, b)
}

func (m *Machine) shareAll(backlogs []*backlog) {
	for _, b := range backlogs {
		m.trimGone(b)
		m.share(b, b.floor)
	}
}

// reconsider lets a member take the messages that its connection has declined.
func (m *Machine) reconsider(sub *subscription) {
	b := sub.backlog
	for i := range b.returned {
		o := &b.returned[i]
		o.declined = slices.DeleteFunc(o.declined, func(epoch uint64) bool { return epoch == sub.session.Epoch })
		m.dirtyFloors[b.key] = struct{}{}
	}
	sub.unseen = 0
}

// Group returns the queue group of the session's subscription with that filter, or "".
func (s *Session) Group(filter string) string {
	if sub := s.subs[filter]; sub != nil {
		return sub.Group
	}
	return ""
}

// Members returns the connected sessions in a shared subscription's group, with their filters. turn
// selects the first one.
func (m *Machine) Members(group string, turn uint64) iter.Seq2[*Session, string] {
	var online []*subscription
	if b := m.backlogs[groupKey(group)]; b != nil {
		online = b.online
	}
	return func(yield func(*Session, string) bool) {
		for i := range uint64(len(online)) {
			if sub := online[(turn+i)%uint64(len(online))]; !yield(sub.session, sub.Filter) {
				return
			}
		}
	}
}

// Groups returns the session's groups, and whether a connected member of each has room for a message.
func (s *Session) Groups() iter.Seq2[string, bool] {
	return func(yield func(string, bool) bool) {
		for _, sub := range s.shared {
			room := s.hasRoom() || slices.ContainsFunc(sub.backlog.online, func(other *subscription) bool { return other.session.hasRoom() })
			if !yield(sub.Group, room) {
				return
			}
		}
	}
}

// recall returns the QoS 1 messages that a session has in flight through a shared subscription, or through all if
// filter is empty. The session must take no messages.
func (m *Machine) recall(s *Session, filter string) {
	var returned []*backlog
	s.flights = slices.DeleteFunc(s.flights, func(f flight) bool {
		lent := (filter == "" || f.via == filter) && f.qos == 1 && f.loan != nil && m.backlogs[groupKey(f.loan.group)] != nil
		if lent {
			returned = m.giveBack(&f, returned)
			m.release(f.seq)
		}
		return lent
	})
	m.shareAll(returned)
}

// abandon reports the messages of a group whose last session has left.
func (m *Machine) abandon(group string, seqs ...uint64) {
	if m.obs != nil && len(seqs) > 0 {
		m.obs.Abandoned(group, seqs)
	}
}

// seqs returns the messages that wait in a backlog, from the given sequence on.
func (b *backlog) seqs(from uint64) (list []uint64) {
	for _, o := range b.returned {
		list = append(list, o.seq)
	}
	for _, e := range b.entries[b.find(from):] {
		list = append(list, e.seq)
	}
	return list
}

// Unsent returns the messages that wait for the session's unshared subscriptions. Some may be gone already.
func (s *Session) Unsent() (seqs []uint64) {
	for _, sub := range s.subs {
		if b := sub.backlog; b != nil && b.group == "" {
			seqs = append(seqs, b.seqs(sub.next)...)
		}
	}
	slices.Sort(seqs)
	return slices.Compact(seqs)
}

// Owed returns the messages that would be lost if the session ended now. Some may be gone already.
func (s *Session) Owed() []uint64 {
	seqs := s.Unsent()
	for _, f := range s.flights {
		if f.loan == nil && !f.retained {
			seqs = append(seqs, f.seq)
		}
	}
	slices.Sort(seqs)
	return slices.Compact(seqs)
}
