package book

import (
	"slices"
	"time"

	"petiole/internal/fleet"
)

// From returns the statement without what cannot change the periods that end after t. Its earlier periods are
// wrong if it is [Statement.Partial]. So are all periods that it gives together with another statement.
func (s Statement) From(t time.Time) Statement {
	s.Drops = slices.DeleteFunc(slices.Clone(s.Drops), func(v Interval) bool { return !v.endsAfter(t) })
	cut := s.cutBefore(t)
	if cut.IsZero() {
		return s
	}
	entries := len(s.Findings) + len(s.Closures)
	s.Findings = slices.DeleteFunc(slices.Clone(s.Findings), func(f Finding) bool { return !f.endsAfter(cut) })
	s.Closures = slices.DeleteFunc(slices.Clone(s.Closures), func(c Closure) bool { return !c.endsAfter(cut) })
	s.Partial = len(s.Findings)+len(s.Closures) < entries
	return s
}

// cutBefore returns a time before t at which a plainly complete period ends, or zero. Nothing before it bears on
// later periods.
func (s *Statement) cutBefore(t time.Time) (cut time.Time) {
	for i := range s.Findings {
		f := &s.Findings[i]
		plain := f.State == Complete && f.Cause == ""
		if !plain && f.Since.Before(f.Until) && !f.Until.After(t) {
			cut = fleet.Later(cut, f.Since)
		}
	}
	spans := []Interval{{Until: s.Began}}
	if s.Began.IsZero() {
		spans = nil
	}
	for _, f := range slices.Concat(s.Findings, s.Pending) {
		spans = append(spans, f.Interval)
	}
	slices.SortFunc(spans, func(a, b Interval) int { return b.Since.Compare(a.Since) })
	for _, v := range spans { // findings that touch may make one period
		if v.Until.IsZero() || !v.Until.Before(cut) {
			cut = fleet.Earlier(cut, v.Since)
		}
	}
	return cut
}

// Joinable reports whether the statements of one name give the right periods together. A closure in one cluster
// can cover a gap in another, so an edge that has moved needs its whole books.
func Joinable(statements []Statement) bool {
	return len(statements) == 1 || !slices.ContainsFunc(statements, func(s Statement) bool { return s.Partial })
}
