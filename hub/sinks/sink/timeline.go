package sink

import (
	"slices"
	"sort"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
)

// This file decides how the stored periods of one edge change. It does no I/O.

// timeline has the periods of one edge, in order. Time without a period waits. Methods return a new one.
//
// A waiting period with a cause and a sign-off is a closed gap that still needs a watermark, or its rows.
type timeline []completeness.Period

func (l timeline) at(t time.Time) completeness.Period {
	i := sort.Search(len(l), func(i int) bool { return l[i].Since.After(t) })
	if i > 0 && l[i-1].Contains(t) {
		return l[i-1]
	}
	return completeness.Period{State: completeness.Waiting}
}

// search returns the index of the first period that ends after t.
func (l timeline) search(t time.Time) int {
	endsLater := func(i int) bool { return l[i].Until.IsZero() || l[i].Until.After(t) }
	return sort.Search(len(l), endsLater)
}

// within returns the periods that overlap an interval.
func (l timeline) within(v completeness.Interval) timeline {
	rest := l[l.search(v.Since):]
	n := sort.Search(len(rest), func(i int) bool { return !rest[i].Overlaps(v) })
	return rest[:n:n]
}

// coversAllTime reports whether each time has exactly one period.
func (l timeline) coversAllTime() bool {
	var end time.Time
	for i, p := range l {
		if !p.Since.Equal(end) || i < len(l)-1 && !p.Since.Before(p.Until) {
			return false
		}
		end = p.Until
	}
	return len(l) > 0 && end.IsZero()
}

func (l timeline) last() completeness.Period {
	if len(l) == 0 {
		return completeness.Period{State: completeness.Waiting}
	}
	return l[len(l)-1]
}

// proven returns the end of the last period that watermarks have completed.
func (l timeline) proven() time.Time {
	for _, p := range slices.Backward(l) {
		if arrived(p) && p.Cause == "" {
			return p.Until
		}
	}
	return time.Time{}
}

func arrived(p completeness.Period) bool {
	return p.State == completeness.Complete || p.State == completeness.Assumed
}

func signedGap(p completeness.Period) bool { return p.Cause != "" && !p.At.IsZero() }

// lostBeforeSink reports whether p is an open gap that has come from the completeness logs.
func lostBeforeSink(p completeness.Period) bool {
	return p.State == completeness.Gap && !p.Cause.OfSink() && p.Cause != completeness.Unrecorded
}

// rewrite cuts all time at the ends of l's periods and of others, and lets decide give each piece its state.
// Two gaps with equal counts stay apart, because counts are compared by identity.
func (l timeline) rewrite(decide func(t time.Time, old completeness.Period) completeness.Period, others ...completeness.Period) (next timeline) {
	cuts := []time.Time{{}}
	for _, p := range slices.Concat(l, others) {
		cuts = append(cuts, p.Since, p.Until)
	}
	slices.SortFunc(cuts, time.Time.Compare)
	for _, t := range slices.CompactFunc(cuts, time.Time.Equal) {
		p, since := storable(decide(t, l.at(t))), completeness.Stamp(t)
		if n := len(next); n > 0 && next[n-1].Since.Equal(since) { // a destination cannot store so short a piece
			next = next[:n-1]
		}
		if n := len(next); n > 0 {
			p.Interval = next[n-1].Interval
			if p == next[n-1] {
				continue
			}
			next[n-1].Until = since
		}
		p.Interval = completeness.Interval{Since: since}
		next = append(next, p)
	}
	next[len(next)-1].Until = time.Time{}
	return next
}

func cutAt(t time.Time) completeness.Period {
	return completeness.Period{Since: t}
}

// takeBack makes the final time after since wait.
func (l timeline) takeBack(since time.Time) timeline {
	return l.rewrite(func(t time.Time, p completeness.Period) completeness.Period {
		switch {
		case t.Before(since), p.State == completeness.Gap, p.State == completeness.Unknown:
		case signedGap(p):
			p.State = completeness.Waiting
		default:
			p = completeness.Period{State: completeness.Waiting}
		}
		return p
	}, cutAt(since))
}

// expire ends an endless final period at the time when the completeness logs last confirmed it.
func (l timeline) expire(confirmed time.Time) timeline {
	if p := l.last(); p.State.Final() || len(l) == 0 {
		return l.takeBack(fleet.Later(p.Since, confirmed))
	}
	return l
}

// withoutLosses drops the sink's own gaps, and the sign-offs for unknown time. The completeness logs keep those that still hold.
// A signed deletion stays, so that no later refill undoes it.
func (l timeline) withoutLosses() timeline {
	return l.rewrite(func(_ time.Time, p completeness.Period) completeness.Period {
		if p.Cause.OfSink() && !signedDeletion(p) || p.Cause == completeness.Unproven {
			return completeness.Period{State: completeness.Waiting}
		}
		return p
	})
}

// lose opens a gap in the time that a loss of the sink may concern.
func (l timeline) lose(x loss) timeline {
	if x.Time.IsZero() {
		return l
	}
	proven := l.proven()
	recentGap := func(p completeness.Period) bool { return p.State == completeness.Gap && !p.Since.Before(proven) }
	gap := completeness.Period{State: completeness.Gap, Cause: completeness.SinkGap, Missing: &x.Count}
	for _, p := range l {
		if !signedDeletion(p) && (recentGap(p) || p.State == completeness.Waiting && signedGap(p)) {
			x.Count += orZero(p.Missing)
			if p.Missing == nil {
				gap.Missing = nil
			}
		}
	}
	if x.Rows {
		gap.Cause, gap.Missing = completeness.SinkMissing, nil
	}
	return l.rewrite(func(t time.Time, p completeness.Period) completeness.Period {
		signedOtherLoss := signedGap(p) && p.Cause != completeness.SinkMissing
		if signedDeletion(p) || x.Rows && (lostBeforeSink(p) || signedOtherLoss) { // a gap over all time must not hide it
			return p
		}
		closedByHours := p.State == completeness.Closed && p.Cause == ""
		recentOtherGap := recentGap(p) && p.Cause != completeness.SinkMissing
		unproven := p.State == completeness.Waiting || closedByHours || recentOtherGap
		if t.Before(x.Time) && (x.Rows || unproven) {
			return gap
		}
		return p
	}, cutAt(x.Time))
}

// orphan turns waiting time into a gap, even if it was accepted, because the completeness logs no longer expect its watermarks.
func (l timeline) orphan() timeline {
	return l.rewrite(func(_ time.Time, p completeness.Period) completeness.Period {
		if (p.State == completeness.Waiting || p.State == completeness.Closed) && !signedGap(p) {
			return completeness.Period{State: completeness.Gap, Cause: completeness.Unrecorded}
		}
		return p
	})
}

// evidence is what the completeness logs say about one edge.
type evidence struct {
	time     time.Time
	found    time.Time              // see [coverage]
	periods  timeline               // nil if the completeness logs prove nothing
	gaps     []completeness.Finding // open, closed or filled
	closures []completeness.Closure
	whole    bool // the completeness logs have each computer that the sink has waited for
}

// follow joins the stored periods with the completeness logs. lost is the time of the sink's latest loss.
func (l timeline) follow(e *evidence, lost time.Time) timeline {
	blank := completeness.Statement{Findings: []completeness.Finding{{State: completeness.Complete}}, Closures: e.closures}
	own := timeline(completeness.Periods([]completeness.Statement{blank}, l.ownGaps(e, lost)...))
	return l.rewrite(func(t time.Time, old completeness.Period) completeness.Period {
		said, gap := e.periods.at(t), own.at(t)
		next := said
		switch {
		case gap.State != completeness.Complete && e.periods == nil:
			next = gap
		case gap.State != completeness.Complete:
			next = e.overlay(gap, said)
		case !lost.After(old.Since), old.Cause == completeness.Unrecorded:
		case said.State == completeness.Gap && old.State == completeness.Gap && old.Missing == nil:
			next.Missing = nil // see overlay
		// In the other cases, the messages that have filled a gap may be among those that the sink has missed.
		case old.State == completeness.Gap && (arrived(said) || said.State == completeness.Waiting) && t.Before(lost):
			next = completeness.Period{State: completeness.Gap, Cause: completeness.SinkGap, Missing: old.Missing}
		case old.State == completeness.Closed && signedGap(old) && arrived(said):
			next = old
		}
		if !said.Reopens && stays(old, next) {
			return old
		}
		return next
	}, slices.Concat(e.periods, own, timeline{cutAt(lost)})...)
}

// overlay returns the state of a gap that only the destination knows.
//
// A gap of the completeness logs shows through a wider one of the sink, and [timeline.follow] reopens the latter when the former
// is filled. Any other gap keeps its cause, or it would be forgotten.
func (e *evidence) overlay(gap, said completeness.Period) completeness.Period {
	beside := func(p completeness.Period) bool { return p.State != completeness.Gap && p.Overlaps(gap.Interval) }
	switch {
	case said.State == completeness.Gap && gap.Cause.OfSink() && !signedDeletion(gap) && slices.ContainsFunc(e.periods, beside):
		if gap.Cause == completeness.SinkGap { // the messages that the sink has missed may be of this time too
			said.Missing = nil
		}
		return said
	case said.State == completeness.Gap && countedRows(gap): // without its count, a sign-off would not stop a refill
		gap.State = completeness.Gap
	case said.State == completeness.Gap:
		return completeness.Period{State: completeness.Gap, Cause: gap.Cause}
	case signedGap(said) && !countedRows(gap):
		gap.Missing = nil
	case said.State == completeness.Waiting && gap.State == completeness.Closed:
		gap.State = completeness.Waiting
	}
	return gap
}

// stays reports whether a stored period outranks a new one. The destination has its rows, whatever the hub loses.
func stays(old, next completeness.Period) bool {
	switch {
	case !old.State.Final(), old.State == completeness.Closed && old.Cause == "" && next.State == completeness.Gap:
		return false
	case old.State == next.State && signedGap(old) && !next.At.Equal(old.At): // a restored hub asks for a second sign-off
		return true
	case old.State == next.State:
		return next.Cause == "" && old.Cause != "" && old.Cause != completeness.Ended
	}
	return next.State.Worse(old.State)
}

// ownGaps returns the open and closed gaps that the completeness logs lack: the sink's, and those that a restore has taken.
func (l timeline) ownGaps(e *evidence, lost time.Time) (gaps []completeness.Finding) {
	for _, p := range l {
		isGap := p.State == completeness.Gap || signedGap(p)
		nowRecorded := p.Cause == completeness.Unrecorded && e.whole
		if !isGap || nowRecorded {
			continue
		}
		f := completeness.Finding{Period: p, Found: fleet.Later(p.Since, p.Until)}
		if countedRows(p) && !e.found.IsZero() {
			f.Found = e.found
		} else if p.Cause.OfSink() {
			f.Found = fleet.Later(f.Found, lost)
		}
		if p.State != completeness.Gap {
			f.State = completeness.Closed
		}
		for _, f.Interval = range e.unexplained(p) {
			if f.Until.IsZero() && e.periods != nil { // from now on the completeness logs answer
				f.Until = fleet.Later(e.time, f.Since.Add(time.Microsecond))
			}
			gaps = append(gaps, f)
		}
	}
	return gaps
}

// unexplained returns the parts of a stored gap that the completeness logs do not have. It may join gaps of several causes.
func (e *evidence) unexplained(p completeness.Period) (parts []completeness.Interval) {
	explains := func(g completeness.Finding) bool {
		return g.Cause.Family() == p.Cause.Family() && g.Overlaps(p.Interval)
	}
	if !slices.ContainsFunc(e.gaps, explains) {
		return []completeness.Interval{p.Interval}
	}
	rest := p.Interval
	for _, g := range e.gaps { // by their start
		if !g.Overlaps(rest) {
			continue
		}
		if g.Since.After(rest.Since) {
			parts = append(parts, completeness.Interval{Since: rest.Since, Until: g.Since})
		}
		if g.Until.IsZero() || !rest.Contains(g.Until) {
			return parts
		}
		rest.Since = g.Until
	}
	if rest.Until.IsZero() { // the export has returned
		return parts
	}
	return append(parts, rest)
}
