package consumer

import (
	"math"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// This file holds the stream's notifications to a consumer, and its retention queries.

// everySeq is the span of all sequences.
var everySeq = storage.Span{Last: math.MaxUint64}

// MsgAppended tells the machine that a message was stored. Pump delivers it.
func (m *Machine) MsgAppended(seq uint64, subject string) {
	if m.live && seq > m.npf && m.Wants(subject) {
		if seq >= m.sseq {
			m.npc++
		}
		m.npf = seq
	}
}

// MsgsAppended tells the machine that the messages from first to last were stored, and that n of
// them match the consumer's filter.
func (m *Machine) MsgsAppended(first, last uint64, n int64) {
	switch {
	case !m.live:
		return
	case m.npf >= first || m.sseq > first: // some of the messages are already counted, or lie before the consumer's position
		m.recount(countUnknown)
		return
	}
	m.npc += n
	m.npf = last
}

// MsgRemoved tells the machine that the stream removed a message, for any reason. If the message
// was pending, it counts as acknowledged.
func (m *Machine) MsgRemoved(seq uint64, subject string) {
	if m.skip.len() > 0 && m.skip.remove(storage.Span{First: seq, Last: seq}, nil) > 0 {
		m.npc--
		if m.skip.len() == 0 {
			m.sseq = max(m.sseq, m.resume)
		}
		m.dirty = true
	} else if m.live && seq >= m.sseq && (m.skip.len() == 0 || seq >= m.resume) && m.Wants(subject) {
		m.npc--
		m.removed++
	}
	if p, ok := m.pend[seq]; ok {
		m.lost(seq, p)
	} else if _, ok := m.redeliv[seq]; ok {
		delete(m.redeliv, seq)
		m.dirty = true
	}
}

// lost drops a pending message that the stream no longer has.
func (m *Machine) lost(seq uint64, p pending) {
	n := m.redeliv[seq] + 1
	m.countOverdue(seq)
	m.forget(seq)
	delete(m.redeliv, seq)
	m.dirty = true
	if m.live {
		m.advise(api.AdvisoryTerminated, api.AdvisoryTerminatedSubject, api.ConsumerAdvisory{
			ConsumerSeq: p.dseq, StreamSeq: seq, Deliveries: n, Reason: "Unacknowledged message was deleted",
		})
	}
}

// MsgsPurged tells the machine that an unspecified set of messages was removed. The machine checks
// the store to find out which.
func (m *Machine) MsgsPurged() {
	m.purged(everySeq)
	m.Recount()
}

// RangeRemoving tells the machine that messages in span are about to be removed. If name is not
// empty, they all have that subject. RangeRemoved must follow. Together the two calls act like
// MsgsPurged, but count the undelivered messages again only within span.
func (m *Machine) RangeRemoving(name string, span storage.Span) {
	n := m.backlogIn(name, span)
	m.npc, m.removed = m.npc-n, m.removed+n
}

// RangeRemoved completes the removal that RangeRemoving announced.
func (m *Machine) RangeRemoved(name string, span storage.Span) {
	n := m.backlogIn(name, span)
	m.npc, m.removed = m.npc+n, m.removed-n
	m.purged(span)
}

// backlogIn counts the consumer's undelivered messages in span. If name is not empty, it counts
// only that subject.
func (m *Machine) backlogIn(name string, span storage.Span) int64 {
	span.First = max(span.First, m.backlogFrom())
	if !m.live || span.First > span.Last || name != "" && !m.Wants(name) {
		return 0
	}
	f := m.filter
	if name != "" {
		f = storage.Named(name)
	}
	return int64(m.env.Messages.NumIn(f, []storage.Span{span}))
}

// purged updates the part of the consumer's state that is saved, after messages in span were
// removed.
func (m *Machine) purged(span storage.Span) {
	if m.env.Stream.GaveUp() {
		return
	}
	m.reconcile(span)
	if st := m.env.Messages.State(); len(m.pend) == 0 && st.First > 0 && m.floorS < st.First-1 {
		// Messages below the stream's first sequence will never be delivered, so count them as
		// passed.
		m.lastS = max(m.lastS, st.First-1)
		m.floorS = max(m.floorS, st.First-1)
	}
}

// reconcile drops all references to messages that the stream no longer has. Removals outside span
// must already have been reported.
func (m *Machine) reconcile(span storage.Span) {
	if m.env.Stream.GaveUp() { // the import fetches the missing messages again
		return
	}
	st := m.env.Messages.State()
	m.Drop(span, func(seq uint64) bool { return seq < st.First || !m.env.Messages.Has(seq) })
	if m.sseq < st.First && m.skip.len() == 0 {
		m.sseq = st.First
	}
}

// Drop removes the references to the messages that are gone, which must all lie in span.
func (m *Machine) Drop(span storage.Span, gone func(seq uint64) bool) {
	m.expired = m.expired[:0]
	for seq := range m.pend {
		if gone(seq) {
			m.expired = append(m.expired, seq)
		}
	}
	slices.Sort(m.expired)
	for _, seq := range m.expired {
		m.countOverdue(seq)
		m.forget(seq)
		delete(m.redeliv, seq)
	}
	for seq := range m.redeliv {
		if gone(seq) {
			delete(m.redeliv, seq)
		}
	}
	for seq := range m.unsettled {
		if gone(seq) {
			delete(m.unsettled, seq)
		}
	}
	if m.skip.len() > 0 {
		m.npc -= int64(m.skip.remove(span, gone))
		if m.skip.len() == 0 {
			m.sseq = max(m.sseq, m.resume)
		}
	}
	m.dirty = true
}

// Starved reports whether the consumer may need a message that its stream, an import, has given up.
// It then delivers nothing, so that it skips nothing.
func (m *Machine) Starved() bool {
	return m.env.Stream.GaveUp() && m.Finished()+1 < m.env.Messages.State().First
}

// Filter returns the patterns that select the consumer's messages. None means all.
func (m *Machine) Filter() []string { return m.filter.Patterns }

// Wants reports whether the consumer's filter selects the subject.
func (m *Machine) Wants(subj string) bool {
	if len(m.filter.Patterns) == 0 {
		return true
	}
	for _, p := range m.filter.Patterns {
		if subject.Matches(p, subj) {
			return true
		}
	}
	return false
}

// NeedsAck reports whether this consumer still needs a message. That is the case if the message is
// undelivered, has no logged acknowledgement, or has exhausted max_deliver. An interest stream
// removes a message that no consumer needs.
func (m *Machine) NeedsAck(seq uint64, subj string) bool {
	if !m.Wants(subj) && (m.live || !m.likely || m.env.LegacyFilters == nil || !m.env.LegacyFilters()) {
		return false
	}
	if _, ok := m.redeliv[seq]; ok {
		return true
	}
	if _, ok := m.unsettled[seq]; ok {
		return true
	}
	if m.cfg.AckPolicy == api.AckExplicit {
		if _, ok := m.pend[seq]; ok {
			return true
		}
		if m.skip.len() > 0 {
			return m.skip.has(seq) || seq >= m.resume
		}
		return seq >= m.sseq
	}
	return seq > m.floorS
}
