package mqttsession

import "slices"

// This file lets the queue's leader pass the backlog of a shared subscription to members without a persistent
// session. The machine does not know these members. It only learns which messages they have taken.

func (m *Machine) reportWaiting(b *backlog) {
	if m.obs != nil && b.group != "" && len(b.returned)+len(b.entries) > 0 {
		m.obs.Waiting(b.group)
	}
}

// NextWaiting returns the oldest message at or after from that waits for a group, or 0. It also returns the subjects
// of the group's filter. It changes nothing.
func (m *Machine) NextWaiting(group string, from uint64) (seq uint64, subjects []string) {
	b := m.backlogs[groupKey(group)]
	if b == nil {
		return 0, nil
	}
	from = max(from, m.first)
	if i := b.findReturned(from); i < len(b.returned) {
		seq = b.returned[i].seq
	} else if i := b.find(from); i < len(b.entries) {
		seq = b.entries[i].seq
	}
	return seq, b.members[0].Subjects
}

// removePassed removes the messages of a group that other members have taken. A session may have taken one since. The
// leader has not sent that flight, which keeps its packet identifier and is skipped.
func (m *Machine) removePassed(group string, seqs []uint64) {
	b := m.backlogs[groupKey(group)]
	if b == nil || !m.env.Screens() {
		return
	}
	m.trimGone(b)
	var taken []uint64
	for _, seq := range seqs {
		for b.has(seq) { // only the front of the entries can go, so the older ones count as returned
			e := b.entries[0]
			b.returned = append(b.returned, offer{seq: e.seq, qos: e.qos})
			m.retain(e.seq)
			m.setFloor(b, e.seq+1)
			m.pop(b)
		}
		if i := b.findReturned(seq); i < len(b.returned) && b.returned[i].seq == seq {
			m.removeReturned(b, i)
		} else {
			taken = append(taken, seq)
		}
	}
	if len(taken) == 0 {
		return
	}
	for _, sub := range b.members {
		s := sub.session
		for i := range s.flights {
			if f := &s.flights[i]; f.loan != nil && f.loan.group == group && slices.Contains(taken, f.seq) {
				m.release(f.seq)
				f.seq, f.loan = DroppedSeq, nil
				m.touch(s)
			}
		}
	}
}
