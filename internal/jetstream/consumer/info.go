package consumer

import (
	"time"

	"petiole/internal/jetstream/api"
)

// Info describes the consumer.
func (m *Machine) Info(now time.Time) *api.ConsumerInfo {
	in := &api.ConsumerInfo{
		Stream:         m.env.Stream.Name,
		Name:           m.name,
		Created:        m.created.UTC(),
		Config:         m.cfg.Clone(),
		Delivered:      api.SequenceInfo{Consumer: m.dseq - 1, Stream: m.lastS, Last: m.instant(m.lastDlv)},
		AckFloor:       api.SequenceInfo{Consumer: m.floorD, Stream: m.floorS, Last: m.instant(m.lastAck)},
		NumAckPending:  len(m.pend),
		NumRedelivered: len(m.redeliv),
		TimeStamp:      m.wall(now).UTC(),
		PushBound:      m.cfg.Push() && m.active,
	}
	if m.cfg.MaxDeliver == 1 {
		in.NumRedelivered = 0 // these are not redeliveries: redeliv holds only messages that have reached max_deliver
	}
	if m.paused {
		in.Paused, in.PauseRemaining = true, m.cfg.PauseUntil.Sub(m.wall(now))
	}
	st := m.env.Messages.State()
	if m.sseq <= st.Last && m.npc > 0 {
		in.NumPending = min(uint64(m.npc), st.Msgs)
	}
	if m.sseq < st.First && m.Starved() { // only sequences are left of the messages that an import has given up, so this may be too high
		in.NumPending += st.First - m.sseq
	}
	if !m.cfg.Push() {
		if m.live {
			m.prune(now.UnixNano(), false, true)
		}
		in.NumWaiting = m.wait.len()
	}
	if len(m.cfg.PriorityGroups) > 0 {
		in.PriorityGroups = []api.PriorityGroupState{
			{Group: m.cfg.PriorityGroups[0], PinnedClientID: m.pinID, PinnedTS: m.pinSince},
		}
	}
	return in
}

func (m *Machine) instant(ns int64) *time.Time {
	if ns == 0 {
		return nil
	}
	t := m.wall(time.Unix(0, ns)).UTC()
	return &t
}

// Unread returns for how long a push consumer that has messages has been without a subscriber, or 0.
func (m *Machine) Unread(now time.Time) time.Duration {
	if !m.live || m.active || m.npc <= 0 && len(m.pend) == 0 {
		return 0
	}
	return time.Duration(now.UnixNano() - m.idle)
}

// AcceptsAcks reports whether an acknowledgement could have an effect. It still has one for a message
// that has reached max_deliver.
func (m *Machine) AcceptsAcks() bool { return len(m.pend)+len(m.redeliv) > 0 }
