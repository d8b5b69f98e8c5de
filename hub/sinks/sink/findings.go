package sink

import (
	"maps"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
)

// This file decides what the missing rows that a count has found do to the periods. It does no I/O.

// lostRows reports whether p is an open gap of the destination's rows.
func lostRows(p completeness.Period) bool {
	return p.State == completeness.Gap && p.Cause == completeness.SinkMissing
}

// countedRows reports whether p is an open or closed gap that a count has found. A closed one
// whose rows all have records is none any more.
func countedRows(p completeness.Period) bool {
	return p.Cause == completeness.SinkMissing && orZero(p.Missing) > 0
}

// signedDeletion reports whether someone has signed for missing rows of p. If further rows go, it is a gap
// again. But it keeps the sign-off, because a refill could not tell those rows from the signed ones.
func signedDeletion(p completeness.Period) bool { return countedRows(p) && signedGap(p) }

// findings collects the missing rows of one count. They take room for each edge and day, not for each row.
type findings struct {
	periods Periods // when the count began
	dayOf   func(time.Time) time.Time

	gaps     map[section]*completeness.Period
	refilled map[section]uint64  // by the start of a period
	released map[section]*uint64 // likewise; the new counts of signed gaps whose rows have got records

	// If the count has seen all messages of some edges in some time, no other row is missing there.
	proven  completeness.Interval
	matches func(edge string) bool // nil if it has proven nothing
}

func newFindings(periods Periods, dayOf func(time.Time) time.Time) *findings {
	return &findings{
		periods:  periods,
		dayOf:    dayOf,
		gaps:     map[section]*completeness.Period{},
		refilled: map[section]uint64{},
		released: map[section]*uint64{},
	}
}

// miss records a missing row. A gap runs from an edge's first missing row of a day to its last.
func (f *findings) miss(edge string, at time.Time) {
	at = completeness.Stamp(at)
	list := timeline(f.periods[edge])
	key := section{edge, list.sectionAt(at, f.dayOf(at)).UnixMicro()}
	span := completeness.Interval{Since: at, Until: at.Add(time.Microsecond)}
	if p := list.at(at); signedDeletion(p) {
		key.since, span = p.Since.UnixMicro(), p.Interval
	}
	gap := f.gaps[key]
	if gap == nil {
		gap = &completeness.Period{Interval: span, State: completeness.Gap, Cause: completeness.SinkMissing, Missing: new(uint64)}
		f.gaps[key] = gap
	}
	gap.Since, gap.Until = fleet.Earlier(gap.Since, span.Since), fleet.Later(gap.Until, span.Until)
	*gap.Missing++
}

// sectionAt returns the latest time since the day's start that a new gap around t must not cross.
// Sign-offs and open gaps keep their own time, because their messages may have left the stream.
func (l timeline) sectionAt(t, day time.Time) time.Time {
	start := day
	for _, p := range l {
		if !signedGap(p) && p.State != completeness.Gap {
			continue
		}
		for _, end := range []time.Time{p.Since, p.Until} {
			if end.After(start) && !end.After(t) {
				start = end
			}
		}
	}
	return start
}

// refill records a row that was missing, and is back.
func (f *findings) refill(edge string, at time.Time) {
	if p := timeline(f.periods[edge]).at(at); lostRows(p) {
		f.refilled[section{edge, p.Since.UnixMicro()}]++
	}
}

// missing counts the missing rows of a signed gap.
func (f *findings) missing(key section) uint64 {
	if gap := f.gaps[key]; gap != nil {
		return *gap.Missing
	}
	return 0
}

// release says that the missing rows of a signed gap have got records, and how many others its sign-off still covers.
func (f *findings) release(key section, rest uint64) {
	delete(f.gaps, key)
	f.released[key] = &rest
}

// unsigned counts the missing rows that no sign-off covers.
func (f *findings) unsigned() (n uint64) {
	for key, gap := range f.gaps {
		p := timeline(f.periods[key.edge]).at(gap.Since)
		if accepted := signedDeletion(p) && p.State != completeness.Gap && *gap.Missing <= *p.Missing; !accepted {
			n += *gap.Missing
		}
	}
	return n
}

// counted returns the sheet with the findings, and whether they have opened or widened a gap. The time of a gap
// that has ended waits, until the completeness logs prove it again.
func (s sheet) counted(f *findings, now time.Time) (_ sheet, opened bool) {
	byEdge := map[string]timeline{}
	for key, gap := range f.gaps {
		byEdge[key.edge] = append(byEdge[key.edge], *gap)
	}
	s.periods, s.heads = maps.Clone(s.periods), maps.Clone(s.heads)
	for edge, list := range s.periods {
		gaps := byEdge[edge]
		unchanged := gaps == nil && len(f.released) == 0 && !slices.ContainsFunc(list, lostRows)
		if completeness.Unlogged(list) || unchanged {
			continue
		}
		delete(s.heads, edge)
		slices.SortFunc(gaps, func(a, b completeness.Period) int { return a.Since.Compare(b.Since) })
		s.periods[edge] = timeline(list).rewrite(func(t time.Time, old completeness.Period) completeness.Period {
			next, ended := f.judge(edge, t, old, gaps.at(t))
			if ended {
				return timeline(list).beneath(old)
			}
			widened := orZero(next.Missing) > orZero(old.Missing)
			if lostRows(next) && (!lostRows(old) || widened) {
				opened = true
			}
			return next
		}, append(slices.Clip(gaps), completeness.Period{Interval: f.proven})...)
	}
	if opened {
		s.Found = fleet.Later(s.Found, completeness.Stamp(now))
	}
	return s, opened
}

// judge returns the state of an edge at a time, or that its gap has ended. found is the count's gap at that time, if any.
func (f *findings) judge(edge string, t time.Time, old, found completeness.Period) (_ completeness.Period, ended bool) {
	if rest := f.released[section{edge, old.Since.UnixMicro()}]; rest != nil && signedDeletion(old) {
		old.Missing = rest
		return old, false
	}
	proven := f.matches != nil && f.matches(edge) && f.proven.Contains(t)
	if found.State != completeness.Gap {
		filled := countedRows(old) && f.refilled[section{edge, old.Since.UnixMicro()}] >= *old.Missing
		return old, lostRows(old) && (proven || filled)
	}
	grown := countedRows(old) && *found.Missing > *old.Missing
	switch {
	case old.State == completeness.Gap && !lostRows(old): // it needs a person already, and would be forgotten
		return old, false
	case signedDeletion(old) && grown:
		found.SignOff = old.SignOff
	case signedDeletion(old), lostRows(old) && !proven && !grown: // the stream may have lost the other messages
		return old, false
	}
	return found, false
}

// beneath returns what a gap of rows has covered. Only the timeline remembers a closed gap of the sink.
func (l timeline) beneath(gap completeness.Period) completeness.Period {
	if before := l.at(gap.Since.Add(-time.Microsecond)); signedGap(before) && before.Cause == completeness.SinkGap {
		return before
	}
	return completeness.Period{State: completeness.Waiting}
}

// hasGap reports whether an edge has an open gap with that cause.
func (all Periods) hasGap(cause completeness.Cause) bool {
	for _, list := range all {
		if slices.ContainsFunc(list, func(p completeness.Period) bool { return p.State == completeness.Gap && p.Cause == cause }) {
			return true
		}
	}
	return false
}
