package completeness

import (
	"encoding/json"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/fleet"
)

// below is what a site has said about its edges, with its latest watermark.
type below struct {
	Findings []Finding `json:"findings,omitempty"` // by the hub's clock
	Digest   uint64    `json:"digest"`             // of [fleet.Basis.Periods]
	Logs     int       `json:"books,omitempty"`
	// Short is when the site first had fewer logs than that. It is zero again after a sign-off.
	Short time.Time `json:"short,omitzero"`
}

func digestOf(basis *fleet.Basis) uint64 {
	h := fnv.New64a()
	for _, p := range basis.Periods {
		_, _ = h.Write(p) // a hash takes everything
	}
	return h.Sum64()
}

// revises reports whether a site's answer changes the line, even if its watermark does not advance.
func (l *Line) revises(a *answer) bool {
	return a.basis != nil && (l.Below == nil || l.Below.Digest != digestOf(a.basis) || l.withdraws(a))
}

// withdraws reports whether a site takes back time for which it has answered. A site that has merely lost watermarks,
// as by a crash, does not.
func (l *Line) withdraws(a *answer) bool {
	return a.basis.Reopens && a.basis.Delay != "" && fleet.Later(a.through, l.Since).Before(l.through())
}

// takeBasis follows a site's answer, just before that becomes a watermark.
func (b *Log) takeBasis(now time.Time, l *Line, a *answer) {
	if l.Below == nil {
		l.Below = &below{Logs: b.logsBefore(l)}
		if a.basis.Trimmed && l.Since.Before(a.asked) { // no ledger has counted what was gone before the export began
			trimmed := Period{Interval: Interval{l.Since, a.asked}, State: Unknown, Cause: Trimmed}
			l.Below.Findings = []Finding{{Period: trimmed, Found: b.foundAt(now)}}
		}
	}
	if l.withdraws(a) {
		l.Returned = l.through()
		b.expectFrom(now, l, a.through, l.through())
	}
	if digest := digestOf(a.basis); digest != l.Below.Digest {
		was := l.Below.Findings
		l.Below.Findings, l.Below.Digest = revise(b.foundAt(now), was, l.decodeBasis(a)), digest
		if since, ok := firstFilled(was, l.Below.Findings); ok {
			b.expectFrom(now, l, since, since)
		}
		b.Touch(Event)
	}
	if a.through.After(l.through()) { // the site deletes only logs that have never answered
		b.countLogs(now, l, a.basis.Completeness)
	}
}

// logsBefore returns for how many edges the site had to answer before l's computer. Those may still be selling.
func (b *Log) logsBefore(l *Line) int {
	for _, earlier := range slices.Backward(b.Lines[:slices.Index(b.Lines, l)]) {
		if earlier.Below != nil {
			return earlier.Below.Logs
		}
	}
	return 0
}

// expectFrom records that the site has got further messages for the time from since, at some moment after arrived.
// Earlier watermarks do not cover them, and the site's own losses may include them.
func (b *Log) expectFrom(now time.Time, l *Line, since, arrived time.Time) {
	since = fleet.Later(since, l.Since)
	for i := range b.Gaps {
		if g := &b.Gaps[i]; g.Device == l.Device && g.State == Gap && g.Cause != Clock && g.endsAfter(arrived) {
			g.Since = fleet.Earlier(g.Since, since)
		}
	}
	l.rewind(now, since)
	b.Touch(Event)
}

// countLogs opens a gap when the site answers for fewer edges than before. The gap grows until a sign-off
// accepts the present number, because a new edge may have taken the place of a forgotten one.
func (b *Log) countLogs(now time.Time, l *Line, n int) {
	s := l.Below
	signed := func(g gap) bool { return g.Cause == EdgesMissing && !g.Found.Before(s.Short) && b.closed(&g) }
	switch {
	case s.Short.IsZero() && n < s.Logs, !s.Short.IsZero() && !slices.ContainsFunc(b.Gaps, signed):
		if s.Short.IsZero() {
			s.Short = now
		}
		b.add(b.newGap(now, l, EdgesMissing, nil))
	case n != s.Logs || !s.Short.IsZero():
		s.Logs, s.Short = n, time.Time{}
		b.Touch(Event)
	}
}

// decodeBasis returns the periods of an answer. Each covers its time by both clocks.
func (l *Line) decodeBasis(a *answer) (list []Finding) {
	for _, doc := range a.basis.Periods {
		p := decodePeriod(doc)
		if !p.Since.IsZero() {
			p.Since = p.Since.Add(-max(a.ahead, 0))
		}
		if !p.Until.IsZero() {
			p.Until = p.Until.Add(-min(a.ahead, 0))
		}
		if p.State == Unknown || p.State == Assumed { // the site's predecessor has answered for earlier time
			p.Since = fleet.Later(p.Since, l.Since)
		}
		if p.endsAfter(p.Since) {
			list = append(list, Finding{Period: p})
		}
	}
	return list
}

// decodePeriod returns a period that is safe to store and to show. One that makes no sense leaves all time unknown.
func decodePeriod(doc []byte) (p Period) {
	plausible := func(t time.Time) bool { return t.IsZero() || t.Year() >= 1970 && t.Year() < 9000 }
	err := json.Unmarshal(doc, &p)
	knownState := slices.Contains(States, p.State) && p.State != Waiting
	dated := plausible(p.Since) && plausible(p.Until) && plausible(p.At)
	if err != nil || !knownState || !dated {
		return Period{State: Unknown}
	}
	if p.Cause == Ended || (p.Cause != "" || p.State == Gap) && p.Cause.Text() == string(p.Cause) { // unknown causes would never merge
		p.Cause = causeOf(fleet.Other)
	}
	clean := func(r rune) rune {
		if escape.Unsafe(r) {
			return ' '
		}
		return r
	}
	p.Since, p.Until, p.At = Stamp(p.Since), Stamp(p.Until), Stamp(p.At)
	p.By, p.Reason = strings.Map(clean, p.By), strings.Map(clean, p.Reason)
	return p
}

// revise returns the site's new findings, and those old ones that must stay. A restored site may have forgotten a
// gap, so only a finding with the same cause replaces one.
func revise(now time.Time, old, news []Finding) []Finding {
	next := slices.Clone(news)
	for i := range next {
		f := &next[i]
		if j := slices.IndexFunc(old, f.partOf); j >= 0 { // a sign-off at head office still covers it
			f.Found = old[j].Found
		} else {
			f.Found = now
		}
	}
	for _, f := range old {
		replaces := func(g Finding) bool { return g.Cause.Family() == f.Cause.Family() && g.Overlaps(f.Interval) }
		switch {
		case f.State == Unknown:
		case f.Cause == "": // later watermarks prove such time
			continue
		case slices.ContainsFunc(news, replaces): // a sink needs to see what has become of the whole gap
			f.Period = Period{Interval: f.Interval, State: Complete, Cause: f.Cause}
		}
		if f.Until.IsZero() {
			f.Until = fleet.Later(now, f.Since.Add(time.Microsecond))
		}
		next = append(next, f)
	}
	return condense(next, 4*maxBasis)
}

// partOf reports whether f says nothing worse than old.
func (f *Finding) partOf(old Finding) bool {
	within := old.Join(f.Interval) == old.Interval
	lacksNoMore := old.Missing == nil || f.Missing != nil && *f.Missing <= *old.Missing
	return sameKind(f, &old) && within && lacksNoMore
}

// firstFilled returns the earliest time that was a gap or closed, and whose messages have now reached the site.
func firstFilled(old, next []Finding) (since time.Time, ok bool) {
	before := layOut(old, nil)
	for _, p := range layOut(next, nil) {
		for _, was := range before {
			arrived := p.State == Complete || p.State == Assumed
			lacked := was.State == Gap || was.State == Closed
			if arrived && lacked && was.Overlaps(p.Interval) {
				return fleet.Later(p.Since, was.Since), true
			}
		}
	}
	return since, false
}

// findingsBelow returns what holds for a site's edges. An endless finding ends with the line.
func (l *Line) findingsBelow() (list []Finding) {
	if l.Below == nil {
		return nil
	}
	for _, f := range l.Below.Findings {
		if l.End != "" && f.Until.IsZero() {
			f.Until = fleet.Later(l.Reached, f.Since.Add(time.Microsecond))
		}
		list = append(list, f)
	}
	return list
}

// SettledBelow returns the latest news of a gap of a site's edges that is filled or closed, or zero.
func (b *Log) SettledBelow() time.Time { return b.review().settledBelow }

// reviewBelow adds the findings of a site's edges to a review.
func (b *Log) reviewBelow(r *review, findings []Finding) {
	for _, f := range findings {
		if g := (gap{Finding: f, Acked: true}); f.State == Gap && !b.closed(&g) { // the site raises their alarms
			r.open = append(r.open, &g)
		}
	}
	for _, f := range applyClosures(findings, b.Closures) {
		if wasGap := f.Cause != "" && f.Cause != Unproven; wasGap && f.State.Final() {
			r.settledBelow = fleet.Later(r.settledBelow, f.Found)
		}
	}
}

// hasEdges reports whether edges may hold messages for the export of a site.
func (l *Line) hasEdges(e *fleet.Edge) bool {
	mayHaveEdges := l.Below == nil || l.Below.Logs > 0
	unmarked := l.through().Equal(l.Since) || l.reopened()
	return e.Site && l.ran() && (mayHaveEdges || unmarked)
}

// delayBelow returns what a site says about its delay, or zero.
func delayBelow(rows []*fleet.Export) Delay {
	for _, x := range rows {
		if basis := x.Watermark.Basis; basis != nil && basis.Delay != "" {
			return Delay{Text: basis.Delay, Brief: basis.Brief}
		}
	}
	return Delay{}
}
