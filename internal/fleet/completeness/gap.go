package completeness

import (
	"slices"
	"time"

	"petiole/internal/fleet"
)

// gap is a finding in the state [Gap], or [Complete] once it is filled.
type gap struct {
	Finding
	Acked bool `json:"acked,omitempty"`
}

// maxEntries bounds the gaps and closures of a log, because it must fit into a message.
const maxEntries = 1000

// newGap returns a gap of a line from its last watermark until now.
func (b *Log) newGap(now time.Time, l *Line, cause Cause, missing *uint64) gap {
	since := l.through()
	until := fleet.Later(now, since.Add(time.Microsecond))
	p := Period{Interval: Interval{since, until}, State: Gap, Cause: cause, Missing: missing, Reopens: l.reopened()}
	b.Touch(Event)
	return gap{Period: p, Found: b.foundAt(now), Device: l.Device}
}

// suspect opens a gap for an accident of the whole computer. An export that had ended before had nothing to lose.
func (b *Log) suspect(now time.Time, l *Line, cause Cause, missing *uint64) {
	if l.End != unexported {
		b.add(b.newGap(now, l, cause, missing))
	}
}

// lostAtHub returns a gap for messages that the stream has lost. It ends with the last export, or else now.
func (b *Log) lostAtHub(now time.Time, l *Line, cause Cause, missing *uint64) gap {
	g := b.newGap(now, l, cause, missing)
	if last := b.lastEnded(); last != nil && last.End == unexported {
		g.Until = fleet.Later(last.Reached, g.Since.Add(time.Microsecond))
	}
	return g
}

// foundAt dates a new gap. No earlier closure covers it, whatever the clock has done.
func (b *Log) foundAt(now time.Time) time.Time {
	if n := len(b.Closures); n > 0 {
		return fleet.Later(now, b.Closures[n-1].At.Add(time.Microsecond))
	}
	return now
}

// add records a gap. It merges with an adjacent one of its kind that is not closed.
func (b *Log) add(g gap) {
	for i := range b.Gaps {
		old := &b.Gaps[i]
		adjacent := old.Overlaps(g.Interval) || !g.Since.IsZero() && old.Until.Equal(g.Since)
		if adjacent && old.State == g.State && old.Cause == g.Cause && old.Device == g.Device && !b.closed(old) {
			g.Interval, g.Missing, g.Reopens = g.Join(old.Interval), sum(g.Missing, old.Missing), g.Reopens || old.Reopens
			b.Gaps = slices.Delete(b.Gaps, i, i+1)
			break
		}
	}
	b.Gaps = append(b.Gaps, g)
	b.bound()
	b.Touch(Event)
}

// fill ends a line's gap, and keeps its cause.
func (b *Log) fill(g **gap) {
	if *g != nil {
		(*g).fill()
		b.add(**g)
		*g = nil
	}
}

func (g *gap) fill() { g.State, g.Missing, g.Reopens = Complete, nil, false }

// takeBack shrinks the counted gaps of a cause by n messages, and returns the start of the first. Nothing says
// which messages have returned, so each gap may still lack all that are left.
func (b *Log) takeBack(device string, cause Cause, n uint64) (since time.Time, ok bool) {
	var gaps []*gap
	var total uint64
	for i := range b.Gaps {
		if g := &b.Gaps[i]; g.Device == device && g.Cause == cause && g.State == Gap && g.Missing != nil {
			if !ok || g.Since.Before(since) {
				since, ok = g.Since, true
			}
			gaps, total = append(gaps, g), total+*g.Missing
		}
	}
	for _, g := range gaps {
		if total <= n {
			g.fill()
		} else {
			g.Missing = new(min(*g.Missing, total-n))
		}
		b.Touch(Event)
	}
	return since, ok
}

// closed reports whether a closure covers all of a gap.
func (b *Log) closed(g *gap) bool {
	var own []Closure
	for i := range b.Closures {
		if c := &b.Closures[i]; c.Overlaps(g.Interval) && c.accepts(&g.Finding) {
			own = append(own, *c)
		}
	}
	open := func(f Finding) bool { return f.State == Gap }
	return len(own) > 0 && !slices.ContainsFunc(applyClosures([]Finding{g.Finding}, own), open)
}

// openGaps returns the gaps that are neither filled nor closed.
func (b *Log) openGaps() []*gap {
	open := slices.Clone(b.review().open)
	for _, l := range b.Lines {
		open = append(open, slices.DeleteFunc(l.gaps(), b.closed)...)
	}
	return open
}

// endless returns the gap of an export that has ended and not returned, or nil.
func (b *Log) endless() *gap { return b.review().endless }

// bound drops the oldest tenth of a full log. That time becomes unknown.
func (b *Log) bound() {
	if len(b.Gaps)+len(b.Closures) <= maxEntries {
		return
	}
	var ends []time.Time
	for i := range b.Gaps {
		ends = append(ends, b.Gaps[i].Until)
	}
	for i := range b.Closures {
		ends = append(ends, b.Closures[i].Until)
	}
	slices.SortFunc(ends, time.Time.Compare)
	b.Began = fleet.Later(b.Began, ends[maxEntries/10])
	b.Gaps = slices.DeleteFunc(b.Gaps, func(g gap) bool { return !g.endsAfter(b.Began) })
	b.Closures = slices.DeleteFunc(b.Closures, func(c Closure) bool { return !c.endsAfter(b.Began) })
}
