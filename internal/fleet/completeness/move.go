package completeness

import (
	"slices"
	"time"
)

// MarkedIn reports whether the book has a mark in an epoch. Epochs are random, so that identifies its stream.
func (b *Book) MarkedIn(epoch uint64) bool {
	return slices.ContainsFunc(b.Lines, func(l *Line) bool {
		return slices.ContainsFunc(l.Marks, func(m mark) bool { return m.Epoch == epoch })
	})
}

// MoveTo gives the book's content to the new book of its stream in another account. b is then empty, with an
// unknown past.
func (b *Book) MoveTo(now time.Time, to *Book) {
	now = Stamp(now)
	for _, l := range b.Lines {
		if l.Out.IsZero() { // it has yet to join that account, and an earlier clean stop is no farewell
			l.Out = now
		}
	}
	left := Book{Name: b.Name, Began: now}
	b.Name = to.Name
	*to, *b = *b, left
	to.Touch(Event)
	b.Touch(Event)
}
