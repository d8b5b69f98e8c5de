package stream

import (
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// When space is short, three kinds of messages can be evicted:
//
//   - Spare messages: the hub already has them, and they stay only because their export has a keep
//     duration.
//   - The excess: unsent messages that the stream's limits would have removed; see [command.HoldExceeds].
//   - Messages that the hub does not have yet, in a capture stream whose export is set to
//     drop_oldest.
//
// To stay within the stream's own limits, the machine evicts the first kind while it applies a
// publish. For account, server and disk limits, the engine proposes an Evict record.

// maxSpareSearch limits how many messages of an interest stream are read to find one that can be
// evicted because the hub already has it.
const maxSpareSearch = 64

// Evictable reports whether the record c would remove anything, and returns the timestamp of the
// stream's first message. now is a wall clock time.
func (m *Machine) Evictable(c command.Evict, now int64) (stored int64, ok bool) {
	_, ok = m.nextEvictable(c, now)
	return m.store.State().FirstTime, ok
}

// nextEvictable returns the message that the record c removes next.
func (m *Machine) nextEvictable(c command.Evict, now int64) (seq uint64, ok bool) {
	seq, ok = m.holds.nextSpare(now)
	if !ok && c.Excess {
		seq, ok = m.nextExcess(now)
	}
	if !ok && c.Unsent {
		seq, ok = m.holds.nextUnsent()
	}
	return seq, ok
}

// nextExcess returns the oldest message, if it is beyond the stream's limits, and stays only because an export
// has not sent it.
func (m *Machine) nextExcess(now int64) (uint64, bool) {
	st, hs := m.store.State(), &m.holds
	if st.Msgs == 0 || hs.guarded(st.First) {
		return 0, false
	}
	if m.exceeds(&st, 0, 0) {
		return st.First, hs.held(st.First, hs.exceedsFor)
	}
	first, ok := m.firstAging()
	tooOld := ok && m.cfg.MaxAge > 0 && after(first.Time, m.cfg.MaxAge) <= now
	return first.Seq, tooOld && hs.held(first.Seq, hs.exceedsFor) && !hs.guarded(first.Seq)
}

// SpareBytes estimates the size of the messages that the hub already has and that can be evicted. It
// takes them to be of average size.
func (hs *Holds) SpareBytes(now int64) uint64 {
	if _, ok := hs.nextSpare(now); !ok {
		return 0
	}
	st := hs.store.State()
	through := st.Last
	for i := range hs.list {
		through = min(through, hs.list[i].Through)
	}
	spare := []storage.Span{{First: st.First, Last: through}}
	if _, unused := hs.firstUnused(&st); !unused {
		spare[0].Last = min(through, hs.store.SeqAtTime(now-int64(hs.cfg.MaxAge)+1)-1)
	} else if hs.cfg.Retention == api.WorkQueuePolicy {
		spare = spare[:0]
		for _, s := range hs.consumed {
			spare = append(spare, storage.Span{First: s.First, Last: min(s.Last, through)})
		}
	}
	spare = slices.DeleteFunc(spare, func(s storage.Span) bool { return s.First > s.Last })
	return hs.store.NumIn(storage.Filter{}, spare) * (st.Bytes / st.Msgs)
}

// nextSpare returns the oldest message that the hub already has and that stays only for an export's
// keep duration. It uses wall clock times for ages, because a replay must decide the same way and a
// restart may revise the time index.
func (hs *Holds) nextSpare(now int64) (uint64, bool) {
	st := hs.store.State()
	if st.Msgs == 0 || hs.firstRules() || !slices.ContainsFunc(hs.list, func(h hold) bool { return h.Rules.Keep() > 0 }) {
		return 0, false
	}
	seq, ok := hs.firstUnused(&st)
	if _, never := hs.ttls.never[st.First]; !ok && !never && hs.cfg.MaxAge > 0 {
		seq, ok = st.First, after(st.FirstTime, hs.cfg.MaxAge) <= now
	}
	return seq, ok && hs.store.Has(seq) && !hs.lacks(seq, anyHold)
}

// firstUnused returns the oldest message that the stream keeps only for exports.
func (hs *Holds) firstUnused(st *storage.State) (seq uint64, ok bool) {
	switch {
	case hs.cfg.Retention == api.LimitsPolicy:
		return st.First, hs.captures()
	case hs.cfg.Retention == api.WorkQueuePolicy && len(hs.consumed) > 0:
		return hs.consumed[0].First, true
	case hs.cfg.Retention == api.InterestPolicy && hs.needed != nil:
		left := maxSpareSearch
		_ = storage.RangeIntact(hs.store, st.First, func(msg storage.Message) bool { // the error can be ignored: the store reports its failures itself
			seq, ok = msg.Seq, !hs.needed(msg.Seq, msg.Subject)
			left--
			return !ok && left > 0
		})
	}
	return seq, ok
}

// nextUnsent returns the oldest message of a capture stream as a candidate for eviction, even if
// the hub does not have it yet. It reports false if an export protects that message from removal by
// limits.
func (hs *Holds) nextUnsent() (uint64, bool) {
	st := hs.store.State()
	return st.First, st.Msgs > 0 && hs.captures() && !hs.guarded(st.First)
}

// captures reports whether the stream is a capture stream, which exists only for its exports.
func (hs *Holds) captures() bool {
	return hs.cfg.Retention == api.LimitsPolicy && slices.ContainsFunc(hs.list, func(h hold) bool { return h.Rules&command.HoldFrees != 0 })
}
