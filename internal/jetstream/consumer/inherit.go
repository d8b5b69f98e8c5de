package consumer

import (
	"slices"
	"time"

	"petiole/internal/jetstream/command"
)

// A leader delivers messages before the record of these deliveries commits. If the leader fails in
// between, clients acknowledge deliveries that the next leader does not know about. The next leader
// then records these deliveries itself.

// maxInherited limits how many deliveries a new leader adds to the log on behalf of the previous
// leader, which made them but did not record them.
const maxInherited = 16 * pumpMsgs

// inheritance describes the deliveries that the previous leader may have made without recording
// them in the log. The zero value means that there are none.
type inheritance struct {
	dseq  uint64 // the first consumer sequence that the log did not have
	last  uint64 // the stream's last sequence at the leader change
	until int64  // deadline for acknowledgements of these deliveries
}

func (h *inheritance) covers(now int64, ref AckRef) bool {
	return now <= h.until && ref.Seq <= h.last && ref.ConsumerSeq >= h.dseq && ref.ConsumerSeq-h.dseq < maxInherited
}

// Inherit tells the machine that another leader may have served the consumer before, so that it
// accepts acknowledgements of deliveries that never reached the log. Call it after Start. A
// consumer with max_deliver 1 accepts none, because it delivers only after the record commits.
func (m *Machine) Inherit(now time.Time) {
	if m.durable && m.cfg.MaxDeliver != 1 {
		m.inherited = inheritance{m.dseq, m.env.Messages.State().Last, now.UnixNano() + max(m.ackWait(0), int64(time.Minute))}
	}
}

// adopt handles an acknowledgement of a delivery that the previous leader made but never wrote to
// the log. It records that delivery and the ones that must have preceded it. Their messages then
// await acknowledgement like any others.
func (m *Machine) adopt(now int64, ref AckRef) {
	if ref.Seq < m.sseq || !m.inherited.covers(now, ref) {
		return
	}
	if msg, err := m.env.Messages.Load(ref.Seq); err != nil || msg.Time != ref.Time {
		return
	}
	// Each first delivery uses one consumer sequence, so ref.ConsumerSeq limits how many deliveries
	// can be missing from the log.
	seqs := m.undelivered(ref.Seq, int(ref.ConsumerSeq-m.inherited.dseq)+1)
	if !slices.Contains(seqs, ref.Seq) {
		return
	}
	m.dseq = max(m.dseq, ref.ConsumerSeq+1-uint64(len(seqs)))
	m.run = command.ConsumerDelivered{Name: m.name, Time: now, DSeq: m.dseq, Ranges: m.run.Ranges[:0]}
	for _, seq := range seqs {
		m.addToRun(seq, 1)
		m.setDelivered(seq, m.dseq, 1, now, 0)
	}
	m.npc -= int64(len(seqs))
	m.dirty = true
	m.flush(now)
}

// undelivered returns up to n sequences that await their first delivery, none above through.
func (m *Machine) undelivered(through uint64, n int) (seqs []uint64) {
	for seq := range m.skip.all() {
		if seq > through || len(seqs) == n {
			return seqs
		}
		seqs = append(seqs, seq)
	}
	for from := m.backlogFrom(); from <= through && len(seqs) < n; {
		msg, err := m.env.Messages.LoadNext(m.filter, from)
		if err != nil || msg.Seq > through {
			break
		}
		seqs, from = append(seqs, msg.Seq), msg.Seq+1
	}
	return seqs
}
