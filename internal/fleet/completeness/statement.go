package completeness

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// Statement is what a log says, without the figures that it needs to go on.
type Statement struct {
	Name
	Cluster string `json:"-"` // set by [ByName]
	// Epoch is the epoch of the stream against which the watermarks were last checked, or 0.
	Epoch uint64    `json:"epoch,omitempty"`
	Began time.Time `json:"began,omitzero"` // earlier time is unknown
	// Started and Undue are as in [Log].
	Started time.Time `json:"started,omitzero"`
	Undue   Interval  `json:"undue,omitzero"`
	// Watermarks has each computer's latest watermark.
	Watermarks map[string]time.Time `json:"marks,omitempty"`
	// Pending has the findings that a later watermark of their computer ends, and Findings the others.
	Pending  []Finding `json:"pending,omitempty"`
	Findings []Finding `json:"findings,omitempty"`
	Closures []Closure `json:"closures,omitempty"`
	Delay    Delay     `json:"delay,omitzero"`
	Site     bool      `json:"site,omitempty"` // the edge is a hub that answers for its own edges
	// Unexported says that the export has ended, but the edge remains. So it may still acknowledge messages.
	Unexported bool `json:"unexported,omitempty"`

	Drops   []Interval `json:"drops,omitempty"`   // as in [Log]
	Deleted bool       `json:"deleted,omitempty"` // no cluster has the stream
	Partial bool       `json:"partial,omitempty"` // see [Statement.Around]
	// Past is nil unless the statement is split. Its other fields then give only the periods after [Past.Until].
	Past *Past `json:"past,omitempty"`
}

// Statement returns the log's statement. It shares no changing memory with the log.
func (b *Log) Statement() Statement {
	s := b.ofLines()
	s.Findings, s.Closures = append(b.recorded(), s.Findings...), slices.Clone(b.Closures)
	return s
}

// recorded returns the log's gaps, and the findings of a site's edges.
func (b *Log) recorded() (list []Finding) {
	for i := range b.Gaps {
		list = append(list, b.Gaps[i].Finding)
	}
	for _, l := range b.Lines {
		list = append(list, l.findingsBelow()...)
	}
	return list
}

// ofLines returns the statement without [Log.recorded] and the closures.
func (b *Log) ofLines() Statement {
	s := Statement{
		Name: b.Name, Epoch: b.epoch, Began: b.Began, Started: b.Started, Undue: b.Undue, Drops: b.Drops,
		Watermarks: map[string]time.Time{},
	}
	for _, l := range b.Lines {
		l.describe(&s)
	}
	if l := b.slowest(); l != nil {
		s.Delay = l.delay()
		s.Delay.Unclosed = b.unclosed && l.away() && l.LeftClosed() && !l.Hours.Over
	} else if last := b.lastEnded(); last != nil {
		s.Delay = Delay{Text: "the stream does not show the last messages", Brief: b.epoch != 0}
		s.Unexported = last.End == unexported && (last.Out.IsZero() || !last.Invited.IsZero())
		s.Findings = append(s.Findings, Finding{Since: last.Reached, State: Complete, Cause: Ended})
	}
	return s
}

// slowest returns the line from whose watermark the edge waits, or nil.
func (b *Log) slowest() (slowest *Line) {
	for _, l := range b.Lines {
		if l.End == "" && (slowest == nil || l.through().Before(slowest.through())) {
			slowest = l
		}
	}
	return slowest
}

// lastEnded returns the line that has ended last, or nil unless all have ended.
func (b *Log) lastEnded() *Line {
	if len(b.Lines) == 0 || b.slowest() != nil {
		return nil
	}
	return slices.MaxFunc(b.Lines, func(a, b *Line) int { return a.Reached.Compare(b.Reached) })
}

// describe adds the line's findings to a statement.
func (l *Line) describe(s *Statement) {
	through := l.through()
	if len(l.Watermarks) > 0 {
		s.Watermarks[l.Device] = through
	}
	if proven := fleet.Later(l.Proven, l.Since); proven.Before(through) {
		s.Findings = append(s.Findings, Finding{Interval: Interval{proven, through}, State: Assumed})
	}
	s.Site = s.Site || l.Below != nil || l.link.site
	if l.Signed != nil {
		s.Findings = append(s.Findings, Finding{Period: *l.Signed})
	}
	for _, g := range l.gaps() {
		s.Pending = append(s.Pending, g.Finding)
	}
	rest := Finding{Since: through, State: Waiting, Reopens: l.reopened(), Device: l.Device}
	if l.Lack != nil && l.over() {
		rest.Since = l.Reached
	}
	if l.End != "" {
		rest.Until = l.Reached
	}
	switch {
	case l.End != "" && !rest.Since.Before(l.Reached):
		return
	case l.Mute:
		rest.State = Unknown
	case rest.Reopens:
		rest.Cause = Returned
	}
	s.Pending = append(s.Pending, l.Hours.split(rest)...)
	if again, ok := l.Hours.Backlog.reopens(rest); ok {
		s.Pending = append(s.Pending, again)
	}
}

func (l *Line) delay() Delay {
	switch {
	case l.Doubt != nil:
		return Delay{Text: "the old computer has an open gap", Since: l.Doubt.Since, Stuck: !l.collected, Gap: true}
	case l.link.online:
		return l.link.delay
	case l.reopened() && !l.Out.IsZero():
		return Delay{Text: "the old computer runs again", Stuck: !l.collected}
	case l.Seen.IsZero():
		return Delay{Text: "no link yet", Brief: true}
	case !l.Out.IsZero():
		return Delay{Text: "the old computer has had no link", Since: l.Seen}
	}
	return Delay{Text: "no link", Since: l.Seen}
}

// mergeFindings joins the statements of one name. Where a computer has moved, its later watermark in one cluster ends
// what another still expects of it.
func mergeFindings(statements []Statement) (all []Finding) {
	speaks := func(s Statement) bool { return len(s.Watermarks)+len(s.Pending)+len(s.Findings) > 0 }
	if !slices.ContainsFunc(statements, speaks) {
		return []Finding{{State: Unknown}}
	}
	unknown := func(since, until time.Time) {
		if since.Before(until) {
			all = append(all, Finding{Interval: Interval{since, until}, State: Unknown})
		}
	}
	for i := range statements {
		s := &statements[i]
		all = append(all, s.Findings...)
		for _, f := range s.Pending {
			if !s.overtaken(f.Device, statements) {
				all = append(all, f)
			}
		}
		unknown(s.knownElsewhere(statements), s.Began)
	}
	return all
}

// overtaken reports whether another statement has a later watermark of a computer.
func (s *Statement) overtaken(device string, statements []Statement) bool {
	return slices.ContainsFunc(statements, func(o Statement) bool { return o.Watermarks[device].After(s.Watermarks[device]) })
}

// DelayOf returns the delay of the statement from which an edge waits.
func DelayOf(statements []Statement) Delay {
	for i := range statements {
		if s := &statements[i]; slices.ContainsFunc(s.Pending, func(f Finding) bool { return !s.overtaken(f.Device, statements) }) {
			return s.Delay
		}
	}
	return Delay{}
}

// Awaited reports whether some time of an interval would still wait, or be unknown at a site, if its gaps were closed.
func Awaited(statements []Statement, within Interval) bool {
	findings := applyClosures(mergeFindings(statements), closuresOf(statements))
	return slices.ContainsFunc(findings, func(f Finding) bool {
		ends := func(g Finding) bool { // a sign-off for this gap ends the computer's line
			noFinalReport := g.Cause == Replaced || g.Cause == Revoked
			return g.State == Gap && g.Device == f.Device && noFinalReport && g.Overlaps(within)
		}
		return f.Overlaps(within) && (f.unknownAtSite() || f.State == Waiting && !slices.ContainsFunc(findings, ends))
	})
}

func closuresOf(statements []Statement) (all []Closure) {
	for i := range statements {
		all = append(all, statements[i].Closures...)
	}
	return all
}

// knownElsewhere returns up to when the log from which a computer has come speaks for the time before s began.
func (s *Statement) knownElsewhere(statements []Statement) (known time.Time) {
	for i := range statements {
		for device, watermark := range statements[i].Watermarks {
			if s.Watermarks[device].After(watermark) {
				known = fleet.Later(known, watermark)
			}
		}
	}
	return known
}

// Summary returns the log's figures for the list of edges.
func (b *Log) Summary() fleet.Completeness {
	c := fleet.Completeness{Stream: b.Stream, Ended: true, Late: b.lateAlarm()}
	if l := b.slowest(); l != nil {
		c.Through, c.Ended = l.through(), false
	}
	var open []Finding
	var latest *gap
	for _, g := range b.openGaps() {
		open = append(open, g.Finding)
		if !g.Acked && g.Cause.alarms() && (latest == nil || g.outranks(latest)) {
			latest = g
		}
	}
	c.OpenGaps = len(joinGaps(open))
	if latest != nil {
		c.Alarm = new(b.alarm(latest))
	}
	return c
}

// outranks reports whether the alarm should name g rather than o. A wrong time must not hide a loss.
func (g *gap) outranks(o *gap) bool {
	if (g.Cause == Clock) != (o.Cause == Clock) {
		return o.Cause == Clock
	}
	return g.Found.After(o.Found)
}

func (b *Log) alarm(g *gap) health.Condition {
	lacks, count, fill := "may lack messages", uint64(0), ""
	title := "Messages may be missing"
	if g.Cause == Clock {
		lacks, title = "lacks nothing, but has messages with a wrong time", "Messages have a wrong time"
	} else if g.Missing != nil {
		lacks, count = "lacks up to "+fleet.Number(*g.Missing)+" of its messages", *g.Missing
	}
	if l := b.Line(g.Device); g.Cause == Replaced && (l == nil || l.Below == nil) { // a site gives no final report
		fill = " If you still have the old computer, `hub edges collect` lets it deliver."
	}
	from := cmp.Or(g.Until, g.Since).AddDate(0, 0, -1) // in any zone, that day begins before the gap ends
	c := health.ExportLost.New("Fill or close the gap that `hub reconcile %s --at-hub --from %s` shows: %s %s (%s).%s",
		escape.ShellWord(b.Edge), from.Format(time.DateOnly), b.Stream, lacks, g.Cause.Text(), fill)
	c.Title = title
	return c.Of(health.Object{Type: "export", Name: b.Stream}).Occurred(count, g.Found)
}

// Exact reports whether each computer that the edge has replaced has given a final report. replaced has their keys.
func (b *Log) Exact(replaced []string) bool {
	return !slices.ContainsFunc(replaced, func(device string) bool {
		l := b.Line(device)
		if l == nil {
			return !b.Began.IsZero() // it has never had the export, unless it precedes the log
		}
		doubted := l.End == "" && l.Doubt != nil
		return doubted || l.End == signed || l.reopened() || l.Mute
	})
}
