package consumer

import (
	"maps"
	"math"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// Rewound returns a copy of the consumer for use in a rebuilt stream, in which the messages
// after seq may differ from the old ones. In the copy, the consumer has forgotten its
// deliveries after seq, so it delivers these sequences as new. Its consumer sequence continues, so
// ordered clients see no gap.
func (m *Machine) Rewound(seq uint64) *Machine {
	c := m.Clone()
	maps.DeleteFunc(c.pend, func(s uint64, _ pending) bool { return s > seq })
	maps.DeleteFunc(c.redeliv, func(s, _ uint64) bool { return s > seq })
	c.skip = newSeqList(slices.DeleteFunc(slices.Collect(c.skip.all()), func(s uint64) bool { return s > seq }))
	c.sseq = min(c.sseq, seq+1)
	if c.skip.len() == 0 && m.skip.len() > 0 {
		c.sseq = seq + 1
	}
	c.lastS, c.floorS, c.resume = min(c.lastS, seq), min(c.floorS, seq), min(c.resume, seq+1)
	if len(c.pend) == 0 && len(m.pend) > 0 {
		c.settle()
	}
	return c
}

// Progress returns which messages the consumer has finished. If more than most are waiting, it counts
// the messages after those as unfinished too.
func (m *Machine) Progress(most int) api.ConsumerProgress {
	p := api.ConsumerProgress{Created: m.created.UnixNano(), Next: m.backlogFrom()}
	p.Waiting = slices.AppendSeq(slices.Collect(maps.Keys(m.pend)), m.skip.all())
	slices.Sort(p.Waiting)
	if len(p.Waiting) > most {
		p.Next, p.Waiting = p.Waiting[most], p.Waiting[:most]
	}
	return p
}

// Resume makes a result of Rewound skip the messages in (after, through] that it had finished
// according to p. It does nothing unless the consumer has reached after.
func (m *Machine) Resume(p api.ConsumerProgress, after, through uint64) {
	next := min(p.Next, through+1)
	if p.Created != m.created.UnixNano() || m.backlogFrom() != after+1 || next <= after+1 {
		return
	}
	waiting := slices.Collect(m.skip.all())
	for _, seq := range p.Waiting {
		if seq > after && seq < next {
			waiting = append(waiting, seq)
		}
	}
	m.skip, m.sseq = newSeqList(waiting), next
	if len(waiting) > 0 {
		m.sseq, m.resume = waiting[0], next
	}
	m.lastS = max(m.lastS, m.sseq-1)
	if len(m.pend) == 0 {
		m.settle()
	}
}

// Unused reports whether the consumer has never delivered a message.
func (m *Machine) Unused() bool { return m.dseq <= 1 }

// Delivered returns two stream sequences. first is that of the first delivery since the machine was created, reset
// or restored, or 0. last is the highest that it has delivered, or else the one before its start.
func (m *Machine) Delivered() (first, last uint64) { return m.firstS, m.lastS }

// Passed reports whether the consumer's filter and start select msg, and it has moved beyond it.
func (m *Machine) Passed(msg *storage.Message) bool {
	if msg.Seq >= m.backlogFrom() || !m.Wants(msg.Subject) {
		return false
	}
	if m.cfg.DeliverPolicy == api.DeliverNew || m.cfg.DeliverPolicy == api.DeliverLast {
		return msg.Time >= m.created.UnixNano()
	}
	return msg.Seq >= m.cfg.OptStartSeq && (m.cfg.OptStartTime == nil || msg.Time >= api.UnixNano(*m.cfg.OptStartTime))
}

// Repeating returns a consumer that also delivers seqs, which m has passed. They must ascend.
func (m *Machine) Repeating(seqs []uint64) *Machine {
	if len(seqs) == 0 {
		return m
	}
	p := m.Progress(math.MaxInt)
	p.Waiting = slices.Compact(slices.Sorted(slices.Values(append(p.Waiting, seqs...))))
	c := m.Rewound(seqs[0] - 1)
	c.Resume(p, seqs[0]-1, p.Next-1)
	return c
}

// Filters returns the consumer's filter subjects, or nil if it wants all.
func (m *Machine) Filters() []string { return m.cfg.Filters() }

// CaughtUp reports whether a live consumer has finished all the messages that it wants.
func (m *Machine) CaughtUp() bool { return m.count == counted && m.npc <= 0 && len(m.pend) == 0 }

// Finished returns a sequence up to which the consumer needs no message.
func (m *Machine) Finished() uint64 {
	next := m.sseq
	if m.skip.len() > 0 {
		next = m.skip.first()
	}
	for seq := range m.pend {
		next = min(next, seq)
	}
	return max(next, 1) - 1
}

// Unfinished reports whether the consumer has yet to deliver a message, or awaits its acknowledgement.
func (m *Machine) Unfinished(seq uint64, subj string) bool {
	_, pending := m.pend[seq]
	if m.skip.len() > 0 {
		return pending || m.skip.has(seq) || seq >= m.resume && m.Wants(subj)
	}
	return pending || seq >= m.sseq && m.Wants(subj)
}
