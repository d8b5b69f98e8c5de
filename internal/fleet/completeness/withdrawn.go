package completeness

import (
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet"
)

// A subject that is new to an export has no past. One that a plan puts back has: its removal may have been a typo,
// and what the edge has acknowledged and not stored since then is lost.

// withdrawal is a subject that the plan has ceased to send to the log's stream.
type withdrawal struct {
	Subject string    `json:"subject"`
	At      time.Time `json:"at"`
}

// maxWithdrawn bounds [Log.Withdrawn]. An older subject counts as new if it returns.
const maxWithdrawn = 64

// uncovered returns the sources of a list that another list lacks.
func uncovered(list, other []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool {
		return slices.Contains(other, s) || !namesStream(s) && subject.Within(s, other)
	})
}

func namesStream(source string) bool { return strings.HasPrefix(source, streamSource) }

// added returns the sources that a plan sends to the log's stream, and the last one did not.
func (b *Log) added(takes, except []string) []string {
	return append(uncovered(takes, b.Takes), uncovered(b.Except, except)...)
}

// withdrawnSince returns the earliest time at which a part of some sources was withdrawn, or zero.
func (b *Log) withdrawnSince(sources []string) time.Time {
	for _, w := range b.Withdrawn {
		if slices.ContainsFunc(sources, func(s string) bool { return !namesStream(s) && subject.Overlaps(s, w.Subject) }) {
			return w.At
		}
	}
	return time.Time{}
}

// noteWithdrawn remembers the subjects that a changed plan takes away, and forgets those that it has put back.
func (b *Log) noteWithdrawn(at time.Time, takes, except []string) {
	b.Withdrawn = slices.DeleteFunc(b.Withdrawn, func(w withdrawal) bool {
		return subject.Within(w.Subject, takes) && !subject.Within(w.Subject, except)
	})
	for _, s := range append(uncovered(b.Takes, takes), uncovered(except, b.Except)...) {
		wasExported := !namesStream(s) && subject.AnyOverlap([]string{s}, b.Takes)
		known := slices.ContainsFunc(b.Withdrawn, func(w withdrawal) bool { return w.Subject == s })
		if wasExported && !known {
			b.Withdrawn = append(b.Withdrawn, withdrawal{s, at})
		}
	}
	b.Withdrawn = slices.Delete(b.Withdrawn, 0, max(len(b.Withdrawn)-maxWithdrawn, 0))
}

// putBack makes the computer's next audit count from a withdrawal, which may be zero.
func (l *Line) putBack(withdrawn time.Time) {
	if !withdrawn.IsZero() && (l.Withdrawn.IsZero() || withdrawn.Before(l.Withdrawn)) {
		l.Withdrawn = withdrawn
	}
}

// lostWhileWithdrawn reports whether a miss may have messages of subjects that were put back. It names no subjects.
func (l *Line) lostWhileWithdrawn(o fleet.Miss) bool {
	return !l.Withdrawn.IsZero() && unstoredEarly(o) && !o.Last.Before(l.Withdrawn)
}
