package consumer

import (
	"fmt"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// This file holds the changes to the part of a consumer's state that is in the log. The machine
// that serves clients makes each change immediately and emits a record. The replica's machine calls
// the same functions when it applies that record.

// record writes an event to the log. If the consumer's state is not kept in the log, record only
// responds to ackReply, and does so immediately.
func (m *Machine) record(kind command.Kind, seq, dseq uint64, t int64, ackReply string) {
	m.dirty = true
	if !m.durable {
		if ackReply != "" {
			m.env.Sink.Status(ackReply, "", nil)
		}
		return
	}
	m.rev++
	e := command.ConsumerEvent{Kind: kind, Name: m.name, Rev: m.rev, Seq: seq, DSeq: dseq, Time: t}
	m.cmd = e.Append(m.cmd[:0])
	m.env.Sink.Record(m.cmd, ackReply)
}

// Apply applies a Delivered, Ack, Nak, Progress, Term, Exhausted or Reset command, both on commit
// and in replay. For Create and Delete, the owner calls [New], [Machine.Update] or
// [Machine.Deleted] instead. The machine that serves clients gets only Reset commands, because it
// has emitted the others itself. Apply does not retain cmd, and fails only if cmd is malformed.
func (m *Machine) Apply(cmd []byte) error {
	if command.KindOf(cmd) == command.KindConsumerDelivered {
		c := &m.run
		if err := c.Decode(cmd); err != nil {
			return fmt.Errorf("consumer %q: %w", m.name, err)
		}
		m.applyDelivered(c)
		c.Ranges = c.Ranges[:0] // empty c again: it is the buffer m.run, which must hold only deliveries that have no log record yet
		return nil
	}
	e := &m.event
	if err := e.Decode(cmd); err != nil {
		return fmt.Errorf("consumer %q: %w", m.name, err)
	}
	if e.Kind == command.KindConsumerReset {
		m.applyReset(e.Seq)
		return nil
	}
	if e.Rev > m.rev {
		m.rev = e.Rev
		m.dirty = true
		switch e.Kind {
		case command.KindConsumerAck, command.KindConsumerTerm:
			if e.DSeq > 0 {
				m.followClock(e.Time)
				m.setAcked(e.Seq, e.Time)
			}
		case command.KindConsumerNak:
			m.setNak(e.Seq, e.Time)
		case command.KindConsumerProgress:
			if e.Time == floorTime {
				m.floorS, m.floorD = e.Seq, e.DSeq
			} else {
				m.setProgress(e.Seq, e.Time)
			}
		case command.KindConsumerExhausted:
			m.setExhausted(e.Seq)
			m.dropGone(e.Seq)
		}
	}
	if m.retain && e.DSeq > 0 && (e.Kind == command.KindConsumerAck || e.Kind == command.KindConsumerTerm) {
		m.settled(e.Seq)
		m.env.Sink.Acked(e.Seq, true)
	}
	return nil
}

func (m *Machine) applyDelivered(c *command.ConsumerDelivered) {
	if c.Rev > m.rev {
		m.rev = c.Rev
		m.dirty = true
		m.followClock(c.Time)
		d := c.DSeq
		for _, r := range c.Ranges {
			for i := range r.Count {
				m.setDelivered(r.First+i, d, r.Attempt, c.Time, 0)
				m.dropGone(r.First + i)
				d++
			}
		}
	}
	if m.retain && m.cfg.AckPolicy == api.AckNone {
		for _, r := range c.Ranges {
			for i := range r.Count {
				m.settled(r.First + i)
				m.env.Sink.Acked(r.First+i, true)
			}
		}
	}
}

// dropGone forgets a delivered message if the stream removed it before the record of its delivery
// was applied. The stream will not report that removal again, so the message would otherwise stay
// unacknowledged.
func (m *Machine) dropGone(seq uint64) {
	if m.cfg.AckPolicy == api.AckNone {
		return
	}
	st := m.env.Messages.State()
	if seq < st.First || st.Msgs == 0 || st.Deleted > 0 && !m.env.Messages.Has(seq) {
		m.forget(seq)
		delete(m.redeliv, seq)
	}
}

func (m *Machine) settled(seq uint64) {
	if _, ok := m.unsettled[seq]; ok {
		delete(m.unsettled, seq)
		m.dirty = true
	}
}

// setDelivered updates the state for one delivery attempt at the time t. For stored, see pending.
func (m *Machine) setDelivered(seq, dseq, attempt uint64, t, stored int64) {
	if m.firstS == 0 {
		m.firstS = seq
	}
	m.dseq = dseq + 1
	m.lastDlv = t
	if m.skip.len() > 0 && attempt == 1 {
		// Also drop the earlier entries of the last-per-subject list: their messages were removed
		// from the stream and never delivered.
		m.skip.removeThrough(seq)
		if m.skip.len() == 0 {
			m.sseq = max(m.resume, seq+1)
		} else {
			m.sseq = seq + 1
		}
	} else {
		m.sseq = max(m.sseq, seq+1)
	}
	ahead := seq > m.lastS
	m.lastS = max(m.lastS, seq)
	if m.cfg.AckPolicy == api.AckNone {
		m.floorD, m.floorS = dseq, seq
		return
	}
	var p pending
	known := false
	if !ahead { // a message beyond the highest delivered sequence cannot already be pending
		p, known = m.pend[seq]
	}
	if attempt > 1 {
		m.rdq.remove(seq)
		m.redeliv[seq] = attempt - 1
	}
	if !known {
		p.dseq = dseq
		m.order.insert(seq)
		if m.order.len() > 2*len(m.pend)+1024 {
			m.order.filter(func(s uint64) bool { _, ok := m.pend[s]; return ok || s == seq })
		}
	}
	p.ts, p.stored = t, stored
	m.rearm(seq, p)
}

// forget removes a message from the set of unacknowledged messages. If it had the lowest sequence
// in the set, forget also advances the ack floor.
func (m *Machine) forget(seq uint64) bool {
	m.rdq.remove(seq)
	had := len(m.pend)
	delete(m.pend, seq)
	switch len(m.pend) {
	case had:
		return false
	case 0:
		m.settle()
		return true
	}
	if m.order.peek() == seq { // nearly always true, because clients mostly acknowledge in order
		m.order.pop()
	}
	if low, p := m.lowest(); low > seq {
		m.floorD, m.floorS = p.dseq-1, low-1
	}
	return true
}

// settle moves the ack floor to the last delivery. Call it only when no message is unacknowledged.
func (m *Machine) settle() {
	m.order.reset()
	m.dues = m.dues[:0]
	m.floorD, m.floorS = m.dseq-1, m.lastS
}

// lowest returns the lowest pending sequence, or 0.
func (m *Machine) lowest() (uint64, pending) {
	for m.order.len() > 0 {
		seq := m.order.peek()
		if p, ok := m.pend[seq]; ok {
			return seq, p
		}
		m.order.pop()
	}
	return 0, pending{}
}

// setAcked updates the state for an acknowledgement, according to the ack policy.
func (m *Machine) setAcked(seq uint64, t int64) {
	m.lastAck = t
	if !m.acksAll() {
		m.forget(seq)
		delete(m.redeliv, seq)
		return
	}
	if seq <= m.floorS {
		return
	}
	d := uint64(0)
	for m.order.len() > 0 {
		s := m.order.peek()
		if p, ok := m.pend[s]; ok {
			if s > seq {
				break
			}
			d = p.dseq
			delete(m.pend, s)
			delete(m.redeliv, s)
			m.rdq.remove(s)
		}
		m.order.pop()
	}
	switch {
	case len(m.pend) == 0:
		m.settle()
	case d > 0:
		m.floorD, m.floorS = d, seq
	}
}

func (m *Machine) setNak(seq uint64, ts int64) {
	p, ok := m.pend[seq]
	if !ok {
		return
	}
	if ts == 0 {
		p.due = 0
		m.pend[seq] = p
		m.rdq.push(seq)
		return
	}
	m.rdq.remove(seq)
	p.ts = ts
	m.rearm(seq, p)
}

func (m *Machine) setProgress(seq uint64, ts int64) {
	if p, ok := m.pend[seq]; ok {
		p.ts = ts
		m.rearm(seq, p)
	}
}

// setExhausted stops redelivering a message that has reached max_deliver. The message stays in
// m.redeliv, so the stream keeps it (see NeedsAck). The ack floor does not move until the next
// acknowledgement.
func (m *Machine) setExhausted(seq uint64) {
	m.redeliv[seq]++
	delete(m.pend, seq)
	m.rdq.remove(seq)
}

func (m *Machine) applyReset(seq uint64) {
	m.rev += resetRevs
	m.inherited = inheritance{}
	m.dirty = true
	clear(m.pend)
	clear(m.redeliv)
	m.rdq.reset()
	m.order.reset()
	m.dues = m.dues[:0]
	m.skip, m.resume = seqList{}, 0
	m.sseq, m.dseq, m.firstS, m.lastS = seq, 1, 0, seq-1
	m.floorD, m.floorS = 0, seq-1
	m.lastDlv, m.lastAck = 0, 0
	if m.cfg.AckPolicy == api.AckFlowControl { // the client has restarted, so it will not answer the outstanding flow control request
		m.fcID, m.fcSize, m.out, m.maxOut = "", 0, 0, fcStart
	}
	if m.live {
		m.recount(countUnknown)
	}
}

// Reset returns the command that moves the consumer to seq, or back to its ack floor if seq is 0.
// The owner proposes the command, waits until it is applied, and then calls Pump.
func (m *Machine) Reset(seq uint64) (cmd []byte, resetSeq uint64, err *api.Error) {
	refuse := func(why string) ([]byte, uint64, *api.Error) {
		return nil, 0, api.ErrConsumerInvalidReset.With("err", why)
	}
	if m.cfg.ForDeliverer() && !m.Starved() {
		return refuse("it belongs to deliver; delete it to skip its backlog")
	}
	if seq == 0 && m.Starved() { // this tells a mirror or source that names the consumer why it gets nothing
		return nil, 0, api.ErrImportIncomplete
	}
	if seq == 0 {
		seq = m.floorS + 1
	} else {
		switch m.cfg.DeliverPolicy {
		case api.DeliverAll:
		case api.DeliverByStartSequence:
			if seq < m.cfg.OptStartSeq {
				return refuse("below start seq")
			}
		case api.DeliverByStartTime:
			if seq < m.env.Messages.SeqAtTime(api.UnixNano(*m.cfg.OptStartTime)) {
				return refuse("below start time")
			}
		default:
			return refuse("not allowed")
		}
	}
	e := command.ConsumerEvent{Kind: command.KindConsumerReset, Name: m.name, Seq: max(seq, 1)}
	return e.Append(nil), e.Seq, nil
}
