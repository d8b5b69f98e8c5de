package completeness

import (
	"slices"
	"time"
)

// MarkedIn reports whether the log has a watermark in an epoch. Epochs are random, so that identifies its stream.
func (b *Log) MarkedIn(epoch uint64) bool {
	return slices.ContainsFunc(b.Lines, func(l *Line) bool {
		return slices.ContainsFunc(l.Watermarks, func(m watermark) bool { return m.Epoch == epoch })
	})
}

// MoveTo gives the log's content to the new log of its stream in another account. b is then empty, with an
// unknown past.
func (b *Log) MoveTo(now time.Time, to *Log) {
	now = Stamp(now)
	for _, l := range b.Lines {
		if l.Out.IsZero() { // it has yet to join that account, and an earlier clean stop is no final report
			l.Out = now
		}
	}
	left := Log{Name: b.Name, Began: now}
	b.Name = to.Name
	*to, *b = *b, left
	to.Touch(Event)
	b.Touch(Event)
}
