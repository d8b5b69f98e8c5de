package completeness

import "slices"

// A dead computer has a gap in each of its streams, because it may have taken messages for any. A stream that it
// has never used needs no alarm of its own, though.

// RepeatsAlarm reports whether the log's alarm concerns only such gaps, and other logs of the edge raise it for
// the same computers. Among unused streams, the first by name does.
func (b *Log) RepeatsAlarm(logs []*Log) bool {
	gaps := b.alarmingGaps()
	for _, g := range gaps {
		speaksFor := func(other *Log) bool {
			return slices.ContainsFunc(other.alarmingGaps(), func(o *gap) bool {
				return o.Device == g.Device && (!other.isIdle(o) || other.Stream < b.Stream)
			})
		}
		if !b.isIdle(g) || !slices.ContainsFunc(logs, speaksFor) {
			return false
		}
	}
	return len(gaps) > 0
}

func (b *Log) alarmingGaps() []*gap {
	return slices.DeleteFunc(b.openGaps(), func(g *gap) bool { return g.Acked || !g.Cause.alarms() })
}

// isIdle reports whether g is the gap of a dead computer that has never reported a message for the stream.
func (b *Log) isIdle(g *gap) bool {
	l := b.Line(g.Device)
	if l == nil || l.Doubt != g {
		return false
	}
	for _, ledger := range l.Losses {
		if len(ledger.Counts) > 0 {
			return false
		}
	}
	return !l.ran() || (l.Stored == 0 && len(l.Misses) == 0 && l.Hours.Empty)
}
