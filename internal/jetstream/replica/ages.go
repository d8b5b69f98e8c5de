package replica

import (
	"slices"
	"time"

	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
)

// EstimateAges estimates the ages of messages that have no entry in the time index, which records
// when messages were stored. Either an older version stored these messages, or damage destroyed the
// index.
func EstimateAges(m *stream.Machine, store storage.Store, since func(then, aged int64) time.Duration, aged int64, leaps []clock.Jump) {
	next, st := m.FirstIndexed(), store.State()
	if next <= max(st.First, 1) {
		return
	}
	last := st.LastTime
	if next <= st.Last {
		if msg, err := store.LoadLast(">", next-1); err == nil {
			last = msg.Time
		}
	}
	stored := aged - int64(since(last, aged))
	m.BackfillAges(estimateTimeIndex(last, stored, next, leaps, store.SeqAtTime), next, stored)
}

// estimateTimeIndex builds time index entries from the timestamps of the messages below the
// sequence next. The parameter last is the timestamp of the newest of these messages, and stored is
// when it was stored on the age clock. leaps lists the known jumps of the wall clock, which must
// not count towards a message's age.
func estimateTimeIndex(last, stored int64, next uint64, leaps []clock.Jump, seqAtTime func(int64) uint64) []stream.TimeIndexEntry {
	ahead := stored - last
	marks := []stream.TimeIndexEntry{{Begin: stored, Ahead: ahead}}
	for _, l := range slices.Backward(leaps) {
		if l.Was >= l.Wall || l.Wall > last {
			continue
		}
		first := seqAtTime(l.Was + 1)
		if first <= 1 || first >= next {
			continue
		}
		next = first
		marks[0].First, marks[0].Begin = first, l.Wall+ahead
		ahead += l.Wall - l.Was
		marks = append([]stream.TimeIndexEntry{{Ahead: ahead}}, marks...)
	}
	return marks
}
