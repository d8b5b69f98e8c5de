package completeness

import (
	"slices"
	"time"

	"petiole/internal/fleet"
)

// Answer returns the statement that a query asks for.
func (b *Log) Answer(q *Query) Statement {
	switch {
	case q.Split:
		s := b.Split()
		s.Drops = nil
		if s.Past == nil {
			return s
		}
		if _, known := slices.BinarySearch(q.Pasts, s.Past.ID); known {
			s.Past = &Past{ID: s.Past.ID, Until: s.Past.Until}
		}
		return s
	case !q.From.IsZero() && !slices.Contains(q.Whole, b.Edge):
		return b.Split().Around(Interval{q.From, q.Until})
	}
	return b.Statement()
}

// Around returns the statement without what cannot change the periods that overlap v. Its other periods are
// wrong if it is [Statement.Partial]. So are all periods that it gives together with another statement.
func (s Statement) Around(v Interval) Statement {
	if s.Past != nil && !s.cutBefore(v.Since).IsZero() {
		s.Past, s.Partial = nil, true
	}
	s = s.Whole()
	kept := Interval{s.cutBefore(v.Since), s.cutAfter(v.Until)}
	entries := len(s.Findings) + len(s.Closures)
	s.Findings = filter(s.Findings, func(f Finding) bool { return f.Overlaps(kept) })
	s.Closures = filter(s.Closures, func(c Closure) bool { return c.Overlaps(kept) })
	s.Drops = filter(s.Drops, v.Overlaps)
	s.Partial = s.Partial || len(s.Findings)+len(s.Closures) < entries
	return s
}

// showsIn reports whether the finding lies in v, and gives its time another period than a plainly complete one.
func (f *Finding) showsIn(v Interval) bool {
	plain := f.State == Complete && f.Cause == ""
	inside := !f.Since.Before(v.Since) && (v.Until.IsZero() || !f.Until.After(v.Until))
	return !plain && f.Since.Before(f.Until) && inside
}

// cutBefore returns a time before t at which a plainly complete period ends, or zero. Nothing before it bears on
// later periods.
func (s *Statement) cutBefore(t time.Time) (cut time.Time) {
	for i := range s.Findings {
		if f := &s.Findings[i]; !t.IsZero() && f.showsIn(Interval{Until: t}) {
			cut = fleet.Later(cut, f.Since)
		}
	}
	return s.widen(Interval{cut, cut}).Since
}

// cutAfter returns a time after t at which a plainly complete period begins, or zero. Nothing after it bears on
// earlier periods.
func (s *Statement) cutAfter(t time.Time) (cut time.Time) {
	for i := range s.Findings {
		f := &s.Findings[i]
		if !t.IsZero() && f.showsIn(Interval{Since: t}) && (cut.IsZero() || f.Until.Before(cut)) {
			cut = f.Until
		}
	}
	return s.widen(Interval{cut, cut}).Until
}

// widen joins v with the findings that touch it, and with those that touch them. Such findings may make one period.
func (s *Statement) widen(v Interval) Interval {
	join := func(o Interval) {
		endsBefore := !o.Until.IsZero() && o.Until.Before(v.Since)
		beginsAfter := !v.Until.IsZero() && o.Since.After(v.Until)
		if !endsBefore && !beginsAfter {
			v = v.Join(o)
		}
	}
	for was := (Interval{}); v != was; {
		was = v
		if !s.Began.IsZero() {
			join(Interval{Until: s.Began})
		}
		for _, list := range [...][]Finding{s.Findings, s.Pending} {
			for i := range list {
				join(list[i].Interval)
			}
		}
	}
	return v
}

// Joinable reports whether the statements of one name give the right periods together. A closure in one cluster
// can cover a gap in another, so an edge that has moved needs its whole logs.
func Joinable(statements []Statement) bool {
	return len(statements) == 1 || !slices.ContainsFunc(statements, func(s Statement) bool { return s.Partial })
}
