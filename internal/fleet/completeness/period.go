package completeness

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/fleet"
)

// Interval is a time from Since up to Until. A zero value leaves that end open.
type Interval struct {
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`
}

// Contains reports whether t lies in the interval. The zero time precedes all others.
func (v Interval) Contains(t time.Time) bool { return !t.Before(v.Since) && v.endsAfter(t) }

// Overlaps reports whether two intervals have any time in common.
func (v Interval) Overlaps(o Interval) bool { return v.endsAfter(o.Since) && o.endsAfter(v.Since) }

// Within returns the part of v that lies in o. They must overlap.
func (v Interval) Within(o Interval) Interval {
	if !o.Until.IsZero() && v.endsAfter(o.Until) {
		v.Until = o.Until
	}
	return Interval{fleet.Later(v.Since, o.Since), v.Until}
}

// Without returns the parts of v that lie outside o.
func (v Interval) Without(o Interval) (parts []Interval) {
	if !v.Overlaps(o) {
		return []Interval{v}
	}
	if v.Since.Before(o.Since) {
		parts = append(parts, Interval{v.Since, o.Since})
	}
	if !o.Until.IsZero() && v.endsAfter(o.Until) {
		parts = append(parts, Interval{o.Until, v.Until})
	}
	return parts
}

func (v Interval) endsAfter(t time.Time) bool { return v.Until.IsZero() || v.Until.After(t) }

// Join returns the shortest interval that has both.
func (v Interval) Join(o Interval) Interval {
	if !v.Until.IsZero() && o.endsAfter(v.Until) {
		v.Until = o.Until
	}
	return Interval{fleet.Earlier(v.Since, o.Since), v.Until}
}

// State says whether the messages of a period have arrived.
type State string

// The states.
const (
	Complete State = "complete"
	Assumed  State = "assumed" // only in stored logs: an edge without watermarks was linked, and reported no backlog
	Closed   State = "closed"  // a person has accepted it
	Unknown  State = "unknown" // it precedes the logs, or the edge had no ledger
	Waiting  State = "waiting" // no watermark covers it yet
	Gap      State = "gap"     // messages are missing, or may be
)

// States lists the states from the best to the worst.
var States = []State{Complete, Assumed, Closed, Unknown, Waiting, Gap}

// Worse reports whether s takes precedence over o where both apply.
func (s State) Worse(o State) bool { return slices.Index(States, s) > slices.Index(States, o) }

// Final reports whether nobody has to wait for, or act on, a period in this state.
func (s State) Final() bool { return s == Complete || s == Assumed || s == Closed }

// Period is a time in which an edge has one state.
type Period struct {
	Interval
	State   State   `json:"state"`
	Cause   Cause   `json:"cause,omitempty"`
	Missing *uint64 `json:"missing,omitempty"` // an upper bound; nil if it is unknown
	SignOff
	// Reopens says that the period may have been final before, as when a computer or export returns after its end.
	Reopens bool `json:"reopens,omitempty"`
}

// Equal reports whether two periods are the same. It compares their counts by value.
func (p Period) Equal(o Period) bool {
	if p.Missing != nil && o.Missing != nil && *p.Missing == *o.Missing {
		p.Missing = o.Missing
	}
	return p == o
}

// SignOff says who has closed a period.
type SignOff struct {
	By     string    `json:"closed_by,omitempty"`
	At     time.Time `json:"closed_at,omitzero"`
	Reason string    `json:"reason,omitempty"`
}

// MaxReason is the limit of a sign-off's reason, in bytes.
const MaxReason = 500

// Closure accepts the gaps of an interval that were found by the time of its sign-off.
type Closure struct {
	Interval
	SignOff
	Waiting bool `json:"waiting,omitempty"` // it accepts waiting time instead, and what a site had reported as unknown
	Unknown bool `json:"unknown,omitempty"` // it accepts unknown time instead
}

func (c *Closure) accepts(f *Finding) bool {
	if c.Unknown {
		found := cmp.Or(f.Found, f.Until) // records that begin again move that end
		return f.State == Unknown && !found.IsZero() && !found.After(c.At)
	}
	if c.Waiting {
		return (f.State == Waiting || f.unknownAtSite()) && !f.Found.After(c.At)
	}
	return f.State == Gap && !f.Found.After(c.At)
}

// Finding is one reason why some time is not plainly complete. Findings may overlap.
type Finding struct {
	Period
	Found  time.Time `json:"found,omitzero"`   // when a gap was found or last grew, or signed time began to wait again
	Device string    `json:"device,omitempty"` // the computer that it concerns
}

// unknownAtSite reports whether a site cannot answer for that time. No watermark ends that, so a sign-off must.
func (f *Finding) unknownAtSite() bool { return f.State == Unknown && !f.Found.IsZero() }

// Periods returns the periods of one edge and stream. They are in order, and cover all time. An edge has several
// statements if it has been in several clusters. more has further findings, such as those of a sink.
func Periods(statements []Statement, more ...Finding) []Period {
	return layOut(append(mergeFindings(statements), more...), closuresOf(statements))
}

// layOut gives each time the state of its worst finding.
func layOut(findings []Finding, closures []Closure) (periods []Period) {
	findings = joinGaps(applyClosures(findings, closures))
	cuts := []time.Time{{}}
	for i := range findings {
		cuts = append(cuts, findings[i].Since, findings[i].Until)
	}
	slices.SortFunc(cuts, time.Time.Compare)
	for _, at := range slices.CompactFunc(cuts, time.Time.Equal) {
		p := stateAt(findings, at)
		if n := len(periods); n > 0 {
			if alike(periods[n-1], p) {
				continue
			}
			periods[n-1].Until = at
		}
		periods = append(periods, p)
	}
	return periods
}

// stateAt returns an endless period with the state at a time.
func stateAt(findings []Finding, at time.Time) Period {
	p, reopens := Period{State: Complete}, false
	for i := range findings {
		f := &findings[i]
		if !f.Contains(at) {
			continue
		}
		reopens = reopens || f.Reopens
		switch {
		case f.State.Worse(p.State), f.State == p.State && p.Cause == "":
			p = f.Period
		case f.State == Closed && p.State == Closed && f.Cause != "":
			p.Missing = sum(p.Missing, f.Missing)
		}
	}
	p.Interval, p.Reopens = Interval{Since: at}, reopens
	return p
}

// alike reports whether b continues a. Two gaps with equal counts do not, so counts are compared by identity.
func alike(a, b Period) bool {
	a.Interval = b.Interval
	return a == b
}

// applyClosures returns the findings with their accepted parts closed.
func applyClosures(findings []Finding, closures []Closure) []Finding {
	findings = slices.Clone(findings)
	for _, c := range closures {
		for i := range findings { // it does not visit the appended parts
			if !c.accepts(&findings[i]) || !c.Overlaps(findings[i].Interval) {
				continue
			}
			f, before, after := &findings[i], findings[i], findings[i]
			f.Interval, f.State, f.SignOff = f.Within(c.Interval), Closed, c.SignOff
			if before.State == Waiting {
				f.Cause = ""
			} else if c.Unknown { // without a cause, a sink would still expect its messages
				f.Cause = cmp.Or(f.Cause, Unproven)
			}
			before.Until = c.Since
			if before.Since.Before(c.Since) {
				findings = append(findings, before)
			}
			after.Since = c.Until
			if !c.Until.IsZero() && after.endsAfter(c.Until) {
				findings = append(findings, after)
			}
		}
	}
	return findings
}

// joinGaps merges the open gaps that overlap, so that a closure takes each whole. It reuses its argument.
func joinGaps(findings []Finding) []Finding {
	slices.SortStableFunc(findings, func(a, b Finding) int { return a.Since.Compare(b.Since) })
	joined, last := findings[:0], -1
	for _, f := range findings {
		if f.State == Gap && last >= 0 && joined[last].Overlaps(f.Interval) {
			g := &joined[last]
			g.Interval, g.Missing, g.Reopens = g.Join(f.Interval), sum(g.Missing, f.Missing), g.Reopens || f.Reopens
			if g.Cause == Clock || f.Cause == EdgesMissing { // the first must not hide a loss, and the second needs more than a sign-off
				g.Cause = f.Cause
			}
			continue
		}
		if f.State == Gap {
			last = len(joined)
		}
		joined = append(joined, f)
	}
	return joined
}

// Worst returns the worst state of the periods that overlap an interval.
func Worst(periods []Period, within Interval) (worst State) {
	for i := range periods {
		if p := &periods[i]; p.Overlaps(within) && p.State.Worse(worst) {
			worst = p.State
		}
	}
	return cmp.Or(worst, Unknown)
}

// sum adds two counts, of which nil is unknown.
func sum(a, b *uint64) *uint64 {
	if a == nil || b == nil {
		return nil
	}
	return new(*a + *b)
}

// Stamp returns a time in the form that logs keep. Every destination can store it exactly.
func Stamp(t time.Time) time.Time { return t.Truncate(time.Microsecond).UTC() }
