package completeness

import (
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// An export is due from the change of plan that names it. The edge learns of it later, so its audit must show that
// nothing was lost in between. The edge supplies the evidence, and only the hub knows from when it counts.

const (
	// applyWithin is how soon a linked or new edge must apply a plan, for its exports to be due only from then.
	applyWithin = time.Minute
	// clockMargin widens the times that come from an edge's clock.
	clockMargin = 250 * time.Millisecond
	// sameDevice is the longest pause after which dropped messages continue an open gap.
	sameDevice = 7 * day
)

// due says that a computer owes evidence for the time before it has started its plan's exports. No watermark passes it.
type due struct {
	Since time.Time `json:"since,omitzero"`
	// Grace says that a prompt application of the plan needs no evidence.
	Grace bool `json:"grace,omitempty"`
	// Inherited says that a predecessor has run the exports.
	Inherited bool `json:"inherited,omitempty"`
}

// changedAt returns when a plan has begun to hold for its computer.
func (p *Plan) changedAt(now time.Time) time.Time {
	return fleet.Earlier(Stamp(fleet.Later(p.Changed, p.Joined)), Stamp(now))
}

// expect makes what a changed plan has added due.
func (b *Log) expect(now time.Time, l *Line) {
	p := &b.plan
	if l.Due != nil { // it owes evidence from an earlier time already
		return
	}
	changed := p.changedAt(now)
	isNew := l.Seen.IsZero() && changed.Sub(p.Joined) < applyWithin
	wasLinked := p.LinkedAt != nil && p.LinkedAt(changed)
	l.Due = &due{Since: fleet.Later(changed, l.through()), Grace: isNew || wasLinked}
	l.Declined = time.Time{}
	if len(b.Lines) == 1 && !l.ran() && b.Began.IsZero() {
		b.Started = changed
	}
}

// succeed makes the exports of a replacement due from its predecessor's last watermark.
func (l *Line) succeed(former *Line, started time.Time) {
	if former.End != unexported {
		l.Due = &due{Since: fleet.Later(l.Since, started), Inherited: former.ran()}
	}
}

// audit opens the gaps that an edge's audit shows, and ends what is due once the evidence is whole.
func (b *Log) audit(now time.Time, l *Line, e *fleet.Edge, rows []*fleet.Export) {
	if l.Due != nil && l.Due.Grace && b.unsupported(e.Plan) { // it has applied the plan, and does not run the export
		l.Due.Grace = false
		b.Touch(Event)
	}
	i := slices.IndexFunc(rows, func(x *fleet.Export) bool { return x.Audit != nil })
	if i >= 0 {
		b.countMisses(now, l, rows[i].Audit, e.Clock)
	}
	if l.Due == nil && l.Declined.IsZero() {
		return
	}
	audited := i >= 0 && !rows[i].Audit.Pending && b.runsPlan(l, e.Plan)
	switch {
	case b.declined(e.Plan):
		if l.Due != nil {
			l.Due, l.Declined = nil, l.Due.Since
			b.Touch(Event)
		}
	case audited:
		if wasFirst := !b.Started.IsZero() && b.Started.Equal(l.Declined); wasFirst {
			accepted := fleet.Earlier(Stamp(rows[i].Audit.Applied.Add(-e.Clock)), now)
			b.Started = fleet.Later(b.Started, accepted)
		}
		l.Due, l.Declined, l.Withdrawn = nil, time.Time{}, time.Time{}
		b.Touch(Event)
	}
}

// runsPlan reports whether a computer has configured all that it is going to export to the log's stream.
func (b *Log) runsPlan(l *Line, s *plan.Status) bool {
	if s == nil || !l.Out.IsZero() {
		return true
	}
	return s.State == plan.Applied && b.isLatest(s) && !b.unsupported(s)
}

// isLatest reports whether a status answers the hub's present plan. A revoked edge has none.
func (b *Log) isLatest(s *plan.Status) bool { return b.plan.Hash != nil && s.ID == b.plan.Hash() }

// unsupported reports whether a clustered site cannot run an export to the log's stream.
func (b *Log) unsupported(s *plan.Status) bool {
	return s != nil && slices.ContainsFunc(s.Refused, func(r plan.Refusal) bool { return r.Unsupported && b.concerns(r) })
}

// declined reports whether the plan's export is not due after all: the edge's owner has denied it or not accepted
// it yet, the edge takes no such plan, or a restored hub's plan is outdated.
func (b *Log) declined(s *plan.Status) bool {
	if s == nil || !b.isLatest(s) {
		return false
	}
	awaitsOwner := s.State == plan.Pending && s.Reason != ""
	denied := slices.ContainsFunc(s.Refused, func(r plan.Refusal) bool { return !r.Unsupported && b.concerns(r) })
	return awaitsOwner || denied || s.State == plan.TooNew || s.HasNewer()
}

func (b *Log) concerns(r plan.Refusal) bool {
	return slices.ContainsFunc(b.plan.Exports, func(x plan.Export) bool { return x.Fills(b.Stream) && r.Entry == "export "+x.String() })
}

// countMisses handles the changes of an audit. ahead is how far the edge's clock is fast.
func (b *Log) countMisses(now time.Time, l *Line, a *fleet.Audit, ahead time.Duration) {
	if slices.Equal(l.Misses, a.Misses) {
		return
	}
	late := l.Due != nil && (!l.Due.Grace || a.Applied.Add(-ahead).Sub(l.Due.Since) > applyWithin)
	for _, o := range a.Misses {
		var known fleet.Miss
		if i := slices.IndexFunc(l.Misses, func(k fleet.Miss) bool { return k.MissKind == o.MissKind }); i >= 0 {
			known = l.Misses[i]
		}
		more, grown := o.Since(known.TimedCount)
		if setBack := !grown && o.Last.After(known.Last); setBack { // a crash has lowered the counts
			more.Uncounted, grown = 1, true
		}
		if !grown {
			continue
		}
		more.First, more.Last = Stamp(more.First.Add(-ahead)), Stamp(more.Last.Add(-ahead))
		miss := fleet.Miss{MissKind: o.MissKind, TimedCount: more}
		if l.lostWhileWithdrawn(miss) {
			b.addMiss(now, l, miss)
			continue
		}
		b.noteUndue(l, miss)
		if late || !o.Early {
			b.addMiss(now, l, miss)
		}
	}
	l.Misses = a.Misses
	b.Touch(Event)
}

// unstoredEarly reports whether a miss counts messages that no stream has stored before the export ran.
func unstoredEarly(o fleet.Miss) bool { return o.Early && o.Cause == fleet.NoStream && o.Msgs > 0 }

// inherits reports whether the computer has yet to start an export that its predecessor has run.
func (l *Line) inherits() bool { return l.Due != nil && l.Due.Inherited }

// noteUndue records the part of a miss that precedes what is due: that of a new subject, or while a plan awaits its
// acceptance. That time stays complete, because only the operator knows whether it matters.
func (b *Log) noteUndue(l *Line, o fleet.Miss) {
	awaited := l.Due != nil || !l.Declined.IsZero()
	if !awaited || l.inherits() || !unstoredEarly(o) {
		return
	}
	since, until := fleet.Later(o.First, b.Started), o.Last.Add(clockMargin)
	if l.Due != nil {
		until = fleet.Earlier(until, l.Due.Since)
	}
	if since.Before(until) {
		b.Undue = Interval{since, until}
	}
}

// addMiss opens a gap for the part of a miss that was due. Its times are the hub's.
func (b *Log) addMiss(now time.Time, l *Line, o fleet.Miss) {
	from := fleet.Later(l.through(), l.Joined)
	withdrawn := l.lostWhileWithdrawn(o)
	switch {
	case withdrawn:
		from = l.Withdrawn
	case o.Early:
		from = l.Due.Since
	}
	// A spare may have served beside its predecessor, whose watermarks have completed that time.
	beside := l.inherits() && unstoredEarly(o) && o.First.Before(from)
	if beside {
		from = fleet.Later(o.First.Add(-clockMargin), b.Started)
	}
	precedes := o.Last.Before(from)
	if precedes && (o.Early || len(l.Watermarks) == 0) {
		return
	}
	g := b.newGap(now, l, Cause(o.Cause), nil)
	g.Reopens = g.Reopens || beside || withdrawn
	if o.Uncounted == 0 {
		g.Missing = &o.Msgs
	}
	g.Since = fleet.Earlier(from, g.Until.Add(-time.Microsecond))
	// No watermark overtakes a miss. So if its times lie outside, they come from a wrong clock.
	if own := (Interval{o.First.Add(-clockMargin), o.Last.Add(clockMargin)}); !precedes && own.Overlaps(g.Interval) {
		g.Interval = g.Within(own)
	}
	if o.Cause == fleet.MQTTDropped {
		b.continueGap(&g)
	}
	b.add(g)
}

// continueGap extends a gap back to the last open one of its kind. A device that is denied for weeks then needs one
// sign-off, although it has closed hours each night.
func (b *Log) continueGap(g *gap) {
	for _, old := range b.openGaps() {
		pause := g.Since.Sub(old.Until)
		if old.Cause == g.Cause && old.Device == g.Device && pause > 0 && pause <= sameDevice {
			g.Since, g.Reopens = old.Until, true
		}
	}
}
