package stream

import (
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// When space is short, two kinds of messages can be evicted:
//
//   - Messages that the hub already has, and that stay only because their export has a keep
//     duration. The code calls them copies.
//   - Messages that the hub does not have yet, in a capture stream whose export is set to
//     drop_oldest.
//
// To stay within the stream's own limits, the machine evicts the first kind while it applies a
// publish. For account, server and disk limits, the engine proposes an Evict record.

// maxCopySearch limits how many messages of an interest stream are read to find one that can be
// evicted because the hub already has it.
const maxCopySearch = 64

// Spare reports whether an Evict record would remove anything, and returns the timestamp of the
// stream's first message. now is a wall clock time.
func (m *Machine) Spare(unsent bool, now int64) (stored int64, ok bool) {
	if _, ok = m.nextCopy(now); !ok && unsent {
		_, ok = m.nextUnsent()
	}
	return m.store.State().FirstTime, ok
}

// SpareBytes estimates the size of the messages that the hub already has and that can be evicted. It
// takes them to be of average size.
func (m *Machine) SpareBytes(now int64) uint64 {
	if _, ok := m.nextCopy(now); !ok {
		return 0
	}
	st := m.store.State()
	through := st.Last
	for i := range m.holds.list {
		through = min(through, m.holds.list[i].Through)
	}
	spare := []storage.Span{{First: st.First, Last: through}}
	if _, unused := m.firstUnused(&st); !unused {
		spare[0].Last = min(through, m.store.SeqAtTime(now-int64(m.cfg.MaxAge)+1)-1)
	} else if m.cfg.Retention == api.WorkQueuePolicy {
		spare = spare[:0]
		for _, s := range m.holds.consumed {
			spare = append(spare, storage.Span{First: s.First, Last: min(s.Last, through)})
		}
	}
	spare = slices.DeleteFunc(spare, func(s storage.Span) bool { return s.First > s.Last })
	return m.store.NumIn(storage.Filter{}, spare) * (st.Bytes / st.Msgs)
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
		seq, ok := m.nextCopy(m.ages.wall)
		if !ok && c.Unsent {
			seq, ok = m.nextUnsent()
		}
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

// yieldCopies makes room for a new message within the stream's limits. It removes messages that the
// hub already has and that stay only for an export's keep duration.
func (m *Machine) yieldCopies(p *prepared, b *staged) error {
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
		seq, ok := m.nextCopy(p.cmd.Time)
		if !ok {
			return nil
		}
		if err := m.remove(seq); err != nil {
			return err
		}
	}
}

// nextCopy returns the oldest message that the hub already has and that stays only for an export's
// keep duration. It uses wall clock times for ages, because a replay must decide the same way and a
// restart may revise the time index.
func (m *Machine) nextCopy(now int64) (uint64, bool) {
	st := m.store.State()
	if st.Msgs == 0 || m.firstRules() || !slices.ContainsFunc(m.holds.list, func(h hold) bool { return h.Rules.Keep() > 0 }) {
		return 0, false
	}
	seq, ok := m.firstUnused(&st)
	if _, never := m.ttls.never[st.First]; !ok && !never && m.cfg.MaxAge > 0 {
		seq, ok = st.First, after(st.FirstTime, m.cfg.MaxAge) <= now
	}
	return seq, ok && m.store.Has(seq) && !m.lacks(seq, anyHold)
}

// firstUnused returns the oldest message that the stream keeps only for exports.
func (m *Machine) firstUnused(st *storage.State) (seq uint64, ok bool) {
	switch {
	case m.cfg.Retention == api.LimitsPolicy:
		return st.First, m.captures()
	case m.cfg.Retention == api.WorkQueuePolicy && len(m.holds.consumed) > 0:
		return m.holds.consumed[0].First, true
	case m.cfg.Retention == api.InterestPolicy && m.needed != nil:
		left := maxCopySearch
		_ = storage.RangeIntact(m.store, st.First, func(msg storage.Message) bool { // the error can be ignored: the store reports its failures itself
			seq, ok = msg.Seq, !m.needed(msg.Seq, msg.Subject)
			left--
			return !ok && left > 0
		})
	}
	return seq, ok
}

// nextUnsent returns the oldest message of a capture stream as a candidate for eviction, even if
// the hub does not have it yet. It reports false if an export protects that message from removal by
// limits.
func (m *Machine) nextUnsent() (uint64, bool) {
	st := m.store.State()
	return st.First, st.Msgs > 0 && m.captures() && !m.guarded(st.First)
}

// captures reports whether the stream is a capture stream, which exists only for its exports.
func (m *Machine) captures() bool {
	return m.cfg.Retention == api.LimitsPolicy && slices.ContainsFunc(m.holds.list, func(h hold) bool { return h.Rules&command.HoldFrees != 0 })
}
