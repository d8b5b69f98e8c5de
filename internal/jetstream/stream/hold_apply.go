package stream

import (
	"fmt"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// This file removes the messages that [Holds] lets go.

// hold applies a Hold command.
func (m *Machine) hold(c *command.Hold, r *Result) error {
	if evict, ok := c.Evict(); ok {
		return m.evict(evict, r)
	}
	m.noteLosses(c)
	released, ok := m.holds.update(c)
	if !ok {
		return nil
	}
	r.Released = released
	if err := m.free(r); err != nil {
		return err
	}
	return m.enforceTotals(0, r)
}

// releaseSpare releases the messages whose keep duration has passed.
func (m *Machine) releaseSpare(r *Result) error {
	released, ok := m.holds.release()
	if !ok {
		return nil
	}
	r.Released = released
	return m.free(r)
}

// free removes the messages that no export needs any more, if the stream is a capture stream, which
// exists only for its exports.
func (m *Machine) free(r *Result) error {
	below := m.holds.freedBelow()
	for i := range m.removals.list { // update a removal that is already running, because a hub's position may have moved back
		if rm := &m.removals.list[i]; rm.kind == removeFreed {
			rm.below, m.removals.dirty = below, true
			return nil
		}
	}
	st := m.store.State()
	if st.Msgs == 0 || below <= st.First {
		return nil
	}
	if below <= st.Last && m.below("", below) > m.removalBatch() {
		m.begin(r, Removal{kind: removeFreed, below: below})
		return nil
	}
	n, err := m.doPurge("", below, 0)
	r.Removed += n
	if err != nil {
		return fmt.Errorf("removing exported messages: %w", err)
	}
	return nil
}

// evict applies an Evict record. It removes no more messages than one record is allowed to; see
// removalBatch.
func (m *Machine) evict(c command.Evict, r *Result) error {
	r.Released = storage.Span{First: 1} // an empty range: no messages are left for the caller to remove
	if m.cfg.GaveUp() {
		return m.giveUp(c.Bytes, r)
	}
	before := m.store.State().Bytes
	for r.Removed < m.removalBatch() && before-m.store.State().Bytes < c.Bytes {
		seq, ok := m.nextEvictable(c, m.ages.wall)
		if !ok {
			break
		}
		m.countDropped(seq, seq)
		if err := m.remove(seq); err != nil {
			return err
		}
		r.Removed++
	}
	return nil
}

// evictSpare makes room for a new message within the stream's limits. It removes messages that the
// hub already has and that stay only for an export's keep duration.
func (m *Machine) evictSpare(p *prepared, b *staged) error {
	cfg := &m.cfg
	if cfg.MaxMsgs <= 0 && cfg.MaxBytes <= 0 || cfg.MaxBytes > 0 && p.msg.Size() > uint64(cfg.MaxBytes) {
		return nil
	}
	msgs, bytes := uint64(1), p.msg.Size()
	if b != nil {
		msgs, bytes = msgs+b.msgs, bytes+b.bytes
	}
	for {
		st := m.store.State()
		if (cfg.MaxMsgs <= 0 || st.Msgs+msgs <= uint64(cfg.MaxMsgs)) && (cfg.MaxBytes <= 0 || st.Bytes+bytes <= uint64(cfg.MaxBytes)) {
			return nil
		}
		seq, ok := m.holds.nextSpare(p.cmd.Time)
		if !ok {
			return nil
		}
		if err := m.remove(seq); err != nil {
			return err
		}
	}
}
