package replica

import (
	"time"

	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
)

// EstimateAges estimates the ages of messages that have no time index entry. They were stored by an
// older version, or damage destroyed the index.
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

// estimateTimeIndex builds time index entries from the timestamps of the messages below next. The
// newest of them has the timestamp last, and was stored at the age clock time stored. Known jumps
// of the wall clock are subtracted.
func estimateTimeIndex(last, stored int64, next uint64, leaps []clock.Jump, seqAtTime func(int64) uint64) []stream.TimeIndexEntry {
	ahead := stored - last
	marks := []stream.TimeIndexEntry{{Begin: stored, Ahead: ahead}}
	for i := len(leaps) - 1; i >= 0; i-- {
		l := leaps[i]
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
