package mqttsession

import (
	"cmp"
	"container/heap"
	"slices"
	"strings"

	"petiole/internal/nats/access/guard"
	"petiole/storage"
)

// backlog lists the queued messages of one filter. All subscriptions with that filter and equal access use the
// same backlog, so a message costs nothing for each session that is away. Each has a cursor of its own.
// The members of a shared subscription take from the front instead.
type backlog struct {
	key      string
	filter   string // for reports
	subjects []string
	access   guard.Access
	group    string
	skips    string // the origin of the messages that it leaves out, or empty; see nolocal.go
	floor    uint64 // messages below this sequence were dropped, or taken by a member of the group

	entries  []entry         // ascending
	bytes    uint64          // the size of their messages
	returned []offer         // ascending, and below the floor; see shared.go
	caughtUp int32           // cursors after the last entry
	members  []*subscription // in no particular order
	online   []*subscription // the members of connected sessions, sorted by client ID
}

type entry struct {
	seq     uint64
	size    uint32
	cursors int32 // subscriptions that take this message next
	qos     byte
}

// backlogKey returns the key of a subscription's backlog without its access, or "" if it needs none.
func backlogKey(sub *Subscription) string {
	switch {
	case sub.Group != "":
		return groupKey(sub.Group)
	case sub.QoS == 0:
		return ""
	}
	return strings.Join(sub.Subjects, " ")
}

func groupKey(group string) string { return "\n" + group }

// find returns the index of the first entry at or after seq.
func (b *backlog) find(seq uint64) int {
	if len(b.entries) == 0 || b.entries[0].seq >= seq {
		return 0
	}
	i, _ := slices.BinarySearchFunc(b.entries, seq, func(e entry, seq uint64) int { return cmp.Compare(e.seq, seq) })
	return i
}

func (b *backlog) has(seq uint64) bool {
	i := b.find(seq)
	return i < len(b.entries) && b.entries[i].seq == seq
}

// cursors returns the counter of the cursors at index i, which may be the end.
func (b *backlog) cursors(i int) *int32 {
	if i == len(b.entries) {
		return &b.caughtUp
	}
	return &b.entries[i].cursors
}

// join connects a subscription with its backlog, and reports whether that is new.
func (m *Machine) join(sub *subscription) (created bool) {
	key := sub.key()
	if key == "" {
		return false
	}
	b := m.backlogs[key]
	created = b == nil
	if created {
		b = &backlog{key: key, filter: sub.Filter, group: sub.Group}
		m.backlogs[key] = b
		if b.group == "" && sub.QoS > 0 {
			b.subjects, b.access = sub.Subjects, sub.Access
		}
		if len(b.access) > 0 {
			m.screened++
		}
		if sub.noEcho {
			b.skips = sub.session.ownOrigin()
		}
		for _, s := range b.access.Narrow(b.subjects) {
			_ = m.index.Insert(s, "", b) // an invalid subject matches nothing
		}
	}
	sub.backlog, sub.place = b, int32(len(b.members))
	b.members = append(b.members, sub)
	m.announce(sub, 1)
	return created
}

// leave ends a subscription.
func (m *Machine) leave(sub *subscription) {
	sub.session.remove(sub)
	b := sub.backlog
	if b == nil {
		return
	}
	m.announce(sub, -1)
	last := len(b.members) - 1
	b.members[last].place = sub.place
	b.members[sub.place] = b.members[last]
	b.members = slices.Delete(b.members, last, last+1)
	if b.group == "" {
		*b.cursors(b.find(sub.next))--
		m.trimTaken(b)
	}
	if len(b.members) > 0 {
		return
	}
	if b.group != "" {
		m.abandon(b.group, b.seqs(0)...)
	}
	for len(b.entries) > 0 {
		m.pop(b)
	}
	for len(b.returned) > 0 {
		m.removeReturned(b, 0)
	}
	for _, s := range b.access.Narrow(b.subjects) {
		m.index.Remove(s, "", b)
	}
	if len(b.access) > 0 {
		m.screened--
	}
	delete(m.backlogs, b.key)
	if b.floor != 0 {
		m.dirtyFloors[b.key] = struct{}{}
	}
}

// pop removes a backlog's first entry. Its cursors move to the next one.
func (m *Machine) pop(b *backlog) {
	e := b.entries[0]
	b.entries = removeAt(b.entries, 0)
	b.bytes -= uint64(e.size)
	*b.cursors(0) += e.cursors
	m.countEntry(b, e.seq, -1)
	m.release(e.seq)
}

// trimTaken removes the entries that all cursors have passed.
func (m *Machine) trimTaken(b *backlog) {
	for len(b.entries) > 0 && b.entries[0].cursors == 0 {
		m.pop(b)
	}
}

// trimGone removes the entries below the stream's first message.
func (m *Machine) trimGone(b *backlog) {
	for len(b.entries) > 0 && b.entries[0].seq < m.first {
		m.pop(b)
	}
	for len(b.returned) > 0 && b.returned[0].seq < m.first {
		m.removeReturned(b, 0)
	}
}

func (m *Machine) setFloor(b *backlog, seq uint64) {
	b.floor = seq
	m.dirtyFloors[b.key] = struct{}{}
}

// backlogsOf returns the backlogs that a stored message belongs to. The next call reuses the result.
func (m *Machine) backlogsOf(subj string, e *Envelope) []*backlog {
	list := m.index.Plain(subj, m.matched)
	if e.GroupsOnly {
		list = list[:0]
	}
	list = slices.DeleteFunc(list, func(b *backlog) bool {
		return subj[0] == '$' && !matchesAny(b.subjects, subj) || !guard.Accessible(b.access, subj) || b.skips != "" && b.skips == e.Origin
	})
	for _, g := range e.Groups {
		if b := m.backlogs[groupKey(g)]; b != nil {
			list = append(list, b)
		}
	}
	m.matched = list
	return list
}

// push appends a message, unless it is the last entry already.
func (m *Machine) push(b *backlog, seq uint64, qos byte) {
	if n := len(b.entries); n == 0 || b.entries[n-1].seq != seq {
		size := m.retain(seq)
		b.entries = append(b.entries, entry{seq: seq, size: size, cursors: b.caughtUp, qos: qos})
		b.caughtUp = 0
		b.bytes += uint64(size)
		m.countEntry(b, seq, 1)
	}
}

// enqueue gives a new message to the sessions that want it.
func (m *Machine) enqueue(msg *storage.Message) error {
	e, ok := ReadEnvelope(msg.Header)
	if !ok {
		return nil
	}
	if e.Epoch != 0 {
		m.enqueueRetained(msg.Seq, &e)
		return nil
	}
	m.noteDeadline(msg, &e)
	backlogs := m.backlogsOf(msg.Subject, &e)
	if m.stopEcho(backlogs, e.Origin) {
		backlogs = m.backlogsOf(msg.Subject, &e)
	}
	for _, b := range backlogs { // all of them before any session takes the message, so that each takes it once
		m.trimGone(b)
		m.push(b, msg.Seq, e.QoS)
		for _, sub := range b.online {
			sub.markWaiting()
		}
	}
	for _, b := range backlogs {
		if b.group != "" {
			continue
		}
		for _, sub := range b.online {
			m.fillFrom(sub.session, nil)
		}
	}
	for _, b := range backlogs {
		if b.group != "" {
			m.share(b, msg.Seq)
		}
	}
	return m.limit(backlogs, e.Millis)
}

// limit enforces [Limits.MaxQueued] and the limit on entries on the backlogs that have got a message at the given time.
func (m *Machine) limit(backlogs []*backlog, millis uint64) error {
	most := m.env.MaxQueued()
	exceeds := func(b *backlog) bool { return len(b.returned)+len(b.entries) > most }
	if len(m.deadlines) > 0 && m.env.Screens() && (m.overfull() || slices.ContainsFunc(backlogs, exceeds) || slices.ContainsFunc(backlogs, m.overgrown)) {
		if err := m.removeExpired(millis); err != nil {
			return err
		}
	}
	for _, b := range backlogs {
		for exceeds(b) {
			m.dropOldest(b, false)
		}
	}
	var overgrown []*backlog // choose all before the first drop, because replicas may list them in another order
	for _, b := range backlogs {
		if m.overgrown(b) {
			overgrown = append(overgrown, b)
		}
	}
	for _, b := range overgrown {
		m.dropOldest(b, true)
	}
	return nil
}

func (m *Machine) enqueueRetained(seq uint64, e *Envelope) {
	s := m.byEpoch[e.Epoch]
	if s == nil || !s.Connected || len(s.flights) == maxInFlight {
		return
	}
	if sub := s.subs[e.Filter]; sub != nil && sub.Retained {
		sub.Place = e.Place
		m.launch(s, flight{seq: seq, via: sub.Filter, qos: e.QoS, retained: true})
		m.ready(s)
	}
}

func (m *Machine) launch(s *Session, f flight) {
	m.retain(f.seq)
	s.launch(f)
	m.touch(s)
}

func (m *Machine) ready(s *Session) {
	if m.obs != nil {
		m.obs.Ready(s)
	}
}

// fill puts a session's oldest queued messages in flight while its window has room.
func (m *Machine) fill(s *Session) { m.fillFrom(s, s.shared) }

// fillFrom is fill for the unshared subscriptions and the given shared ones.
func (m *Machine) fillFrom(s *Session, shared []*subscription) {
	for {
		seq := m.oldestWaiting(s)
		if !s.hasRoom() {
			break
		}
		if sub, oldest := m.oldestShared(shared); sub != nil && (seq == 0 || oldest < seq) {
			m.takeShared(sub)
		} else if seq != 0 {
			m.take(s, seq)
		} else {
			break
		}
	}
	m.ready(s)
}

// oldestWaiting returns the oldest message of a session's unshared subscriptions, or 0. The first of s.waiting then
// waits for it.
func (m *Machine) oldestWaiting(s *Session) uint64 {
	for len(s.waiting) > 0 {
		sub := s.waiting[0]
		switch entries := m.waitingFor(sub); {
		case len(entries) == 0:
			heap.Pop(&s.waiting)
		case entries[0].seq == sub.head:
			return sub.head
		default:
			sub.head = entries[0].seq
			heap.Fix(&s.waiting, 0)
		}
	}
	return 0
}

// take puts one copy of the oldest message, seq, in flight, with the highest QoS of the subscriptions that wait
// for it.
func (m *Machine) take(s *Session, seq uint64) {
	m.launch(s, flight{seq: seq})
	f := &s.flights[len(s.flights)-1]
	for m.oldestWaiting(s) == seq {
		sub := s.waiting[0]
		b := sub.backlog
		i := b.find(sub.next)
		f.qos, sub.next = max(f.qos, min(b.entries[i].qos, sub.queuedQoS())), seq+1
		*b.cursors(i)--
		*b.cursors(i + 1)++
		m.trimTaken(b)
	}
}

// takeAll puts the messages that wait for a subscription in flight, because its replacement does not
// use the same backlog. It ignores the window, which the connection enforces too. It returns the messages for
// which no packet identifier is left.
func (m *Machine) takeAll(sub *subscription) (rest []entry) {
	for s := sub.session; sub.waiting; m.take(s, m.oldestWaiting(s)) {
		rest = m.waitingFor(sub)
		if len(rest) == 0 || len(s.flights) >= m.maxTaken {
			return rest
		}
	}
	return nil
}

// Info describes a session. The caller fills in ExpiresIn.
func (m *Machine) Info(s *Session) Info {
	info := Info{ClientID: s.ClientID, Owner: s.Owner, Connected: s.Connected, Subscriptions: len(s.subs), InFlight: len(s.flights)}
	for _, sub := range s.subs {
		if b := sub.backlog; b != nil {
			from := m.first
			if b.group == "" {
				from = max(from, sub.next)
			}
			info.Queued += len(b.entries) - b.find(from) + len(b.returned) - b.findReturned(from)
		}
	}
	return info
}

// AwaitsClient reports whether a session without a connection has a message.
func (m *Machine) AwaitsClient() bool {
	for _, s := range m.sessions {
		if !s.Connected && (len(s.flights) > 0 || m.Info(s).Queued > 0) {
			return true
		}
	}
	return false
}
