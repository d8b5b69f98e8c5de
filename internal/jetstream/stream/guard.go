package stream

import (
	"errors"
	"math"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// guards reports whether an export protects the messages that its hub does not have yet from
// removal by limits and max_age. For other exports, countDropped counts such removals as losses.

func guards(h *hold) bool { return h.Rules&command.HoldLimits != 0 }

// guarded reports whether an export protects a message from removal by limits, because the hub does
// not have it yet.
func (m *Machine) guarded(seq uint64) bool { return len(m.holds.list) > 0 && m.held(seq, guards) }

// guardedFrom returns the first sequence that an export protects from maximum age, or
// math.MaxUint64.
func (m *Machine) guardedFrom() uint64 {
	from := uint64(math.MaxUint64)
	for i := range m.holds.list {
		if h := &m.holds.list[i]; (guards(h) || h.Rules.Keep() > 0) && !m.firstRules() {
			from = min(from, m.firstHeld(h))
		}
	}
	return from
}

// firstHeld returns the first message that the stream still keeps for an export.
func (m *Machine) firstHeld(h *hold) uint64 {
	released := h.released()
	if len(h.Subjects) == 0 {
		return released + 1
	}
	if h.found && h.begins > released && m.store.Has(h.begins) {
		return h.begins
	}
	from := max(h.begins, released+1)
	msg, err := m.store.LoadNext(h.filter(), from)
	switch seq, damaged := storage.Damaged(err); {
	case damaged:
		msg.Seq = seq
	case errors.Is(err, storage.ErrEOF):
		h.begins, h.found = m.store.State().Last+1, false
		return math.MaxUint64
	case err != nil:
		return from
	}
	h.begins, h.found = msg.Seq, true
	return msg.Seq
}

// full returns the limit that a new message exceeds, if making space for it would remove a message
// that an export protects. A stream may exceed its limit by one message.
func (m *Machine) full(subj string, size uint64, b *staged) (limit, error) {
	if len(m.holds.list) == 0 || m.firstRules() {
		return "", nil
	}
	st := m.store.State()
	if st.Msgs == 0 || !m.wanted(st.Last+b.next(), subj) {
		return "", nil
	}
	var msgs, bytes uint64
	var own stagedSubject
	if b != nil {
		msgs, bytes, own = b.msgs, b.bytes, b.subjects[subj]
	}
	freed, replaces, err := m.replaced(subj, own)
	if err != nil {
		return "", err
	}
	exceeds := limit("")
	switch {
	case m.cfg.MaxMsgs > 0 && st.Msgs+msgs >= uint64(m.cfg.MaxMsgs) && !replaces:
		exceeds = maxMsgs
	case m.cfg.MaxBytes > 0 && st.Bytes-freed+bytes+size > uint64(m.cfg.MaxBytes) && size > freed:
		exceeds = maxBytes
	}
	if exceeds != "" && !m.guarded(st.First) {
		return "", nil
	}
	return exceeds, nil
}

// countDropped is called before limits remove the messages from first through last. For each
// export, it counts as lost those messages that the hub does not have yet.
func (m *Machine) countDropped(first, last uint64) {
	m.removed.Dropped += last + 1 - first
	m.removed.DroppedAt = last
	for i := range m.holds.list {
		h := &m.holds.list[i]
		from := max(first, h.Through+1)
		if from > last {
			continue
		}
		n := uint64(1)
		if first < last {
			n = m.store.NumIn(h.filter(), []storage.Span{{First: from, Last: last}})
		} else if !m.lacks(first, func(o *hold) bool { return o == h }) {
			n = 0
		}
		if n > 0 {
			h.lost, h.lostAt, m.holds.dirty = h.lost+n, last, true
		}
	}
}
