package completeness

import (
	"slices"
	"time"

	"petiole/internal/fleet"
)

// link is what a line knows of its computer's latest connection. It is not saved.
type link struct {
	online, ended bool
	site          bool
	lacksExport   bool
	answer        answer    // zero unless it waits for a check of the stream
	void          time.Time // answers to earlier questions do not count
	delay         Delay
	arrived       uint64 // the messages of its backlog that [Log.NoteArrivals] has seen
}

// answer joins the watermarks of a computer's exports to one stream.
type answer struct {
	asked, through time.Time
	final          bool // it comes from a final report
	// offered says that the stream has accepted an offer. The edge then sends again, or counts, what the stream lacks.
	offered bool
	basis   *fleet.Basis  // nil unless the computer is a site
	ahead   time.Duration // how far its clock is fast, in whole seconds
}

const (
	// staleFor is how long another node may still list a connection that the edge has left.
	staleFor = time.Minute
	// handoverWithin is how long a site's last whole report outlasts its link.
	handoverWithin = time.Minute
)

// Void returns the time before which questions to the computer no longer count.
func (l *Line) Void() time.Time { return l.link.void }

// Observe takes the state of a computer's link, or the last state of one that has ended. Its exports must have the
// edge's own ledgers. asked is the time of the latest question on that link.
func (b *Log) Observe(now time.Time, l *Line, e *fleet.Edge, asked time.Time) {
	now = Stamp(now)
	l.recallDrift(now, e)
	if !b.connect(now, l, e) {
		return
	}
	rows := b.rows(e)
	whole := e.Watermarking.Whole
	if runs := slices.ContainsFunc(rows, func(x *fleet.Export) bool { return !x.Retired }); runs && l.End == unexported {
		b.reopen(now, l)
	}
	if slices.ContainsFunc(rows, func(x *fleet.Export) bool { return x.Ledger != nil }) {
		b.count(now, l, e, rows)
	}
	if whole {
		b.audit(now, l, e, rows)
	}
	l.link.answer, l.link.delay, l.link.site = answer{}, delayOf(e, rows), e.Site
	l.noteEmpty(e, rows, whole)
	b.noteBacklog(l, rows)
	if l.Due != nil && l.link.delay.Brief && !b.runsPlan(l, e.Plan) {
		l.link.delay = Delay{Text: "the edge has not applied its plan", Brief: e.Plan.Reason == "" && !b.unsupported(e.Plan)}
	}
	if whole && l.End == "" && b.followExport(now, l, e, rows) {
		b.takeAnswer(l, e, rows)
	}
}

// noteEmpty sets [rest.Empty]. While the nodes of a site stop in turn, one may take the link for too short a time to
// report. The report of its predecessor then still counts.
func (l *Line) noteEmpty(e *fleet.Edge, rows []*fleet.Export, whole bool) {
	if whole {
		l.Hours.Empty = !e.HasEdges() && !slices.ContainsFunc(rows, holdsMessages)
		l.reported = l.Seen
		return
	}
	handedOver := e.Site && l.Seen.Sub(l.reported) < handoverWithin
	offersBacklog := slices.ContainsFunc(rows, func(x *fleet.Export) bool { return x.Waiting > 0 })
	l.Hours.Empty = l.Hours.Empty && handedOver && !offersBacklog
}

// Unlink records that the computer has no link.
func (b *Log) Unlink(l *Line) {
	if l.link.online {
		l.link.online = false
		b.Touch(Event)
	}
}

// connect follows the computer's connections. It reports false if e is older than what the line has seen.
func (b *Log) connect(now time.Time, l *Line, e *fleet.Edge) bool {
	switch connected := Stamp(e.Connected); {
	case connected.Equal(l.Connected):
		if l.link.ended {
			return false
		}
	case connected.Before(l.Connected) && (!e.Online || now.Sub(l.Seen).Abs() < staleFor):
		return false
	default:
		if l.End != "" && l.End != unexported {
			b.reopen(now, l)
		}
		if !l.Stopped.IsZero() || !l.Hours.Until.IsZero() {
			b.Touch(Event)
		}
		l.Connected, l.Stopped, l.link = connected, time.Time{}, link{}
		l.Hours.Until, l.Hours.Over = time.Time{}, false
	}
	if l.Mute && len(l.Watermarks) == 0 { // its ledger may have begun with the upgrade
		b.Began, l.Since, l.Reached = now, now, now
	}
	l.Seen, l.Mute, l.link.online, l.link.ended = Stamp(e.Seen), false, e.Online, !e.Online
	if e.Online { // a link may outlast the tracker, which has then taken it for ended
		l.Hours.Until, l.Hours.Over = time.Time{}, false
	} else if l.End == "" {
		b.Touch(Event)
	}
	return true
}

// rows returns the edge's present and former exports to the log's stream.
func (b *Log) rows(e *fleet.Edge) (rows []*fleet.Export) {
	for _, list := range [...][]fleet.Export{e.Exports, e.Former} {
		for i := range list {
			if list[i].Target() == b.Stream {
				rows = append(rows, &list[i])
			}
		}
	}
	return rows
}

// holdsMessages reports whether an export may have messages that have neither arrived nor count as lost.
func holdsMessages(x *fleet.Export) bool {
	uncounted := x.Ledger == nil
	inDoubt := x.Provisional && !x.Retired
	return x.Waiting > 0 || uncounted || x.Ledger.Readings.Open > 0 || inDoubt
}

// stoppedEmpty reports whether a link has ended by a clean stop, and its last report shows nothing left.
func (b *Log) stoppedEmpty(e *fleet.Edge) bool {
	holds := func(x *fleet.Export) bool { return x.Waiting > 0 || e.KnowsRules && holdsMessages(x) }
	return e.Stopped && !e.Online && !e.Site && !slices.ContainsFunc(b.rows(e), holds)
}

// takeAnswer joins the watermarks of the exports.
func (b *Log) takeAnswer(l *Line, e *fleet.Edge, rows []*fleet.Export) {
	final := e.Watermarking.Final
	ahead := min(max(e.Clock, -time.Minute), time.Minute).Truncate(time.Second)
	a := answer{asked: l.Seen, through: l.Seen, ahead: ahead}
	if e.Clock < -time.Minute { // the hub's clock may be the wrong one, and must not complete the future
		a.through = a.through.Add(e.Clock)
	}
	for _, x := range rows {
		if x.Retired && !holdsMessages(x) {
			continue
		}
		m := x.Watermark
		baseless := e.Site && (m.Basis == nil || m.Basis.Void)
		if x.Provisional || m.Asked.IsZero() || baseless {
			return
		}
		if e.Site {
			if a.basis != nil && digestOf(a.basis) != digestOf(m.Basis) { // only a part of the answer has arrived
				return
			}
			a.basis = m.Basis
		}
		a.asked = fleet.Earlier(a.asked, Stamp(m.Asked))
		a.through = fleet.Earlier(a.through, Stamp(m.Through))
		a.offered = a.offered || x.Accepted
	}
	if l.Due != nil { // the answer is for a former plan
		a.through, final = fleet.Earlier(a.through, l.Due.Since), time.Time{}
	}
	if a.asked.After(l.Hours.Answered) {
		l.Hours.Answered, l.drift.midnight = a.asked, false
	}
	a.final = !final.IsZero() && !a.asked.Before(fleet.Earlier(Stamp(final), l.Seen))
	if a.final && !slices.ContainsFunc(rows, holdsMessages) {
		l.Stopped = a.asked
		l.Proven = fleet.Later(l.Proven, l.Stopped)
		b.Touch(Event)
	}
	news := a.through.After(l.through()) || l.revises(&a)
	valid := a.final || !a.asked.Before(l.link.void)
	if news && valid {
		l.link.answer = a
		l.Proven = fleet.Later(l.Proven, a.through)
	}
}

// delayOf says what a linked computer's next watermark waits for.
func delayOf(e *fleet.Edge, rows []*fleet.Export) Delay {
	has := func(f func(*fleet.Export) bool) bool { return slices.ContainsFunc(rows, f) }
	switch {
	case slices.ContainsFunc(rows, func(x *fleet.Export) bool { return x.StreamMissing }):
		return Delay{Text: "the exported stream does not exist at the edge"}
	case has(func(x *fleet.Export) bool { return x.Error != "" && x.Occurred.IsZero() }):
		return Delay{Text: "the export fails"}
	case has(func(x *fleet.Export) bool { return x.Paused != "" }), e.Budget.StopsBulk():
		return Delay{Text: "a schedule or budget pauses the export"}
	case has(func(x *fleet.Export) bool { return x.Waiting > 0 }):
		return Delay{Text: "messages wait at the edge"}
	case e.Watermarking.Whole && !has(func(x *fleet.Export) bool { return !x.Retired }):
		return Delay{Text: "the edge does not run the export"}
	case delayBelow(rows) != Delay{}:
		return delayBelow(rows)
	case e.Clock < -time.Minute:
		return Delay{Text: "the edge's clock is slow"}
	case has(func(x *fleet.Export) bool {
		return x.Raw() && (x.Watermark.Through.Before(x.Watermark.Asked) || e.Site && x.Counts().Readings.Open > 0)
	}):
		return Delay{Text: "a window of the rule is open", Brief: true}
	}
	return Delay{Text: "the edge has not answered yet", Brief: true}
}
