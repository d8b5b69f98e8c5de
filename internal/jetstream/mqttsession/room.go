package mqttsession

import (
	"iter"
	"slices"

	"petiole/internal/base/subject"
)

// Readers yields the sessions for which a fast publisher on the subjects may have to wait: those whose queue is at half
// of a limit, with true, and the other members of shared subscriptions. A session may come more than once.
func (m *Machine) Readers(subjects []string) iter.Seq2[*Session, bool] {
	return func(yield func(*Session, bool) bool) {
		most, bytes := max(m.env.MaxQueued()/2, 1), m.env.MaxBytes()/2
		if m.env.Store.State().Bytes >= bytes { // several queues may have filled it together
			bytes /= uint64(max(len(m.backlogs), 1))
		}
		for b := range m.backlogsFor(subjects) {
			long := func(n int) bool {
				return n >= most || bytes > 0 && b.bytes/uint64(max(len(b.entries), 1))*uint64(n) >= bytes
			}
			if b.group == "" && !long(len(b.entries)) {
				continue
			}
			for _, sub := range b.members {
				from := m.first
				if b.group == "" {
					from = max(from, sub.next)
				}
				if full := long(len(b.returned) + len(b.entries) - b.find(from)); (full || b.group != "") && !yield(sub.session, full) {
					return
				}
			}
		}
	}
}

// Absent returns the client ID of a disconnected session for which messages on the subjects would wait at QoS 1,
// or "". A shared subscription counts only if all its sessions are disconnected.
func (m *Machine) Absent(subjects []string) (clientID string) {
	for b := range m.backlogsFor(subjects) {
		if len(b.online) == len(b.members) || b.group != "" && len(b.online) > 0 {
			continue
		}
		i := slices.IndexFunc(b.members, func(sub *subscription) bool { return !sub.session.Connected })
		if i >= 0 && (clientID == "" || b.members[i].session.ClientID < clientID) {
			clientID = b.members[i].session.ClientID
		}
	}
	return clientID
}

// HasListener reports whether a connected session wants some subject of the patterns.
func (m *Machine) HasListener(patterns []string) bool {
	for _, b := range m.backlogs {
		if len(b.online) > 0 && subject.AnyOverlap(b.subjects, patterns) {
			return true
		}
	}
	return false
}

// backlogsFor returns the backlogs that may get messages on the subjects.
func (m *Machine) backlogsFor(subjects []string) map[*backlog]struct{} {
	found := map[*backlog]struct{}{}
	for _, subj := range subjects {
		for _, b := range m.backlogsOf(subj, &Envelope{}) {
			found[b] = struct{}{}
		}
	}
	for _, b := range m.backlogs {
		if b.group != "" && len(b.members) > 0 && subject.AnyOverlap(b.members[0].Subjects, subjects) {
			found[b] = struct{}{}
		}
	}
	return found
}

// Taken returns a number that changes when the client acknowledges its oldest message, or gets another.
func (s *Session) Taken() uint64 {
	if i := slices.IndexFunc(s.flights, func(f flight) bool { return f.seq != 0 }); i >= 0 {
		return s.last + s.flights[i].number
	}
	return 2*s.last + 1
}
