package completeness

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/hours"
)

// A calendar and a pause can sign in advance for the time in which a computer is away. That time is closed until
// the computer's next watermark.

// OutsideHours is the reason of the time that a calendar has closed.
const OutsideHours = "outside its hours"

// closedHours is what a line knows about the absence of its computer.
type closedHours struct {
	// Empty says that the last report had no backlog, no open window and no edges of a site. Answered is the
	// latest question that the computer has answered.
	Empty    bool      `json:"empty,omitempty"`
	Answered time.Time `json:"answered,omitzero"`
	// Until is how far the absence is known to be shut time. It is zero unless the last link has ended in closed hours.
	Until time.Time `json:"until,omitzero"`
	Over  bool      `json:"over,omitempty"` // the shop has opened at Until
	// Closed has the signed time that no watermark has passed yet, in order.
	Closed []Period `json:"closed,omitempty"`
	// Backlog and Late describe messages of signed time: those that a link has reported, and those that have arrived.
	Backlog backlog `json:"backlog,omitzero"`
	Late    late    `json:"late,omitzero"`
}

// maxClosed bounds [closedHours.Closed], which grows with each change of a sign-off. Older time waits again.
const maxClosed = 32

// LeftClosed reports whether the computer's last link has ended in closed hours, even if its shop has opened since.
// So it has left without a backlog, in the shut time of its calendar or under a signed pause.
func (l *Line) LeftClosed() bool { return !l.link.online && !l.Hours.Until.IsZero() }

// Answered returns the latest question that the computer has answered. It reports false if the line expects no watermarks of it.
func (l *Line) Answered() (time.Time, bool) { return l.Hours.Answered, l.End == "" && l.ran() }

// JudgeAbsence adds the line's verdict on closed hours under a calendar to that of the computer's other lines. It has none
// if the computer has left messages or an open window, or if [CloseHours] has yet to judge its departure.
func (l *Line) JudgeAbsence(a *fleet.Absence, c *hours.Calendar) {
	r := &l.Hours
	judged := !r.Until.IsZero() || c.At.After(l.Seen)
	if !judged || !l.awayEmpty() || l.Due != nil {
		return
	}
	if !a.Decided || r.Until.Before(a.Until) {
		a.Until = r.Until
	}
	a.Decided, a.Over = true, a.Over || r.Over || r.Until.IsZero()
}

// Timetable says when an edge may be away.
type Timetable struct {
	Calendar *hours.Calendar // nil if it has none
	Profile  fleet.Profile   // its pause may have ended
}

// signs reports whether the edge has a pause that closes time.
func (t *Timetable) signs() bool { return t.Profile.Signed.Reason != "" }

// signsAfter reports whether such a pause ends after a time.
func (t *Timetable) signsAfter(at time.Time) bool { return t.signs() && t.Profile.Until.After(at) }

// ShutSince reports whether shut time has begun after a question. The edge can then rest only with a later watermark.
func (t *Timetable) ShutSince(asked, now time.Time) bool {
	if start := t.Profile.Start(); t.signs() && asked.Before(start) && !now.Before(start) {
		return true
	}
	return t.Calendar != nil && t.Calendar.Shut(now) && !t.Calendar.Shut(asked)
}

// CloseHours closes the shut time of absent computers, up to the latest question for watermarks. It never takes any back, so a
// changed timetable acts from that question on. logs has all logs of one edge.
func CloseHours(logs []*Log, t *Timetable, asked time.Time) {
	for _, b := range logs {
		for _, l := range b.Lines {
			b.joinHours(l, b.findGuide(l, logs, asked))
		}
	}
	for _, b := range logs {
		b.rest(t, asked)
	}
}

func (b *Log) rest(t *Timetable, asked time.Time) {
	b.unclosed = t.Calendar != nil && !t.Calendar.Closes(b.Stream) && !t.signsAfter(asked)
	for _, l := range b.Lines {
		r := &l.Hours
		r.Closed = slices.DeleteFunc(r.Closed, func(p Period) bool { return !p.Until.After(l.through()) })
		b.closeUndue(l, t)
		if !l.witness().awayEmpty() {
			continue
		}
		limit := fleet.Later(Stamp(asked), l.Seen.Add(time.Microsecond)) // a dying link may have swallowed that question
		if t.signs() {                                                   // a sign-off acts at once
			limit = fleet.Later(limit, Stamp(t.Profile.Signed.At).Add(time.Microsecond))
		}
		if r.Until.IsZero() {
			b.beginHours(l, t.Calendar)
		}
		if start := Stamp(t.Profile.Start()); t.signs() && start.Before(limit) {
			b.followCalendar(l, t.Calendar, start)
			b.followPause(l, &t.Profile, limit)
		}
		b.followCalendar(l, t.Calendar, limit)
		b.closeUndue(l, t) // the rest has grown
	}
}

// witness returns the line that has seen l's computer leave.
func (l *Line) witness() *Line { return cmp.Or(l.guide, l) }

// away reports whether the line is current, and its computer has no link.
func (l *Line) away() bool { return l.End == "" && l.Out.IsZero() && !l.link.online }

// awayEmpty reports whether the edge's present computer has no link, and has left nothing behind.
func (l *Line) awayEmpty() bool {
	return l.away() && len(l.Watermarks) > 0 && (l.Hours.Empty || !l.Stopped.IsZero())
}

// markedToStop reports whether a watermark reaches the computer's clean stop.
func (l *Line) markedToStop() bool { return !l.Stopped.IsZero() && !l.through().Before(l.Stopped) }

// beginHours judges the end of the last link, by a calendar that was in force then.
func (b *Log) beginHours(l *Line, c *hours.Calendar) {
	if c == nil || c.At.After(l.Seen) {
		return
	}
	w := l.witness()
	if begins, ok := c.ClosedFrom(hours.Departure{Ended: l.Seen, Answered: w.through(), Clean: w.markedToStop()}); ok {
		l.Hours.Until = Stamp(begins)
		b.Touch(Event)
	}
}

// followCalendar continues closed hours up to a time, or to the next opening.
func (b *Log) followCalendar(l *Line, c *hours.Calendar, limit time.Time) {
	r := &l.Hours
	if r.Until.IsZero() || r.Over || !r.Until.Before(limit) {
		return
	}
	since := r.Until
	if c != nil {
		r.Until = Stamp(c.ShutUntil(since, limit))
	}
	if c != nil && c.Closes(b.Stream) {
		began := l.Seen
		if l.guide != nil {
			began = fleet.Later(began, l.Due.Since)
		}
		if !since.After(began.Add(hours.EarlyStop)) { // the rest's first part
			since = l.through()
		}
		b.closeHours(l, Interval{since, r.Until}, SignOff{By: c.By, At: Stamp(c.At), Reason: OutsideHours})
	}
	b.Touch(Progress)
	if r.Until.Before(limit) {
		r.Over = true
		b.Touch(Event)
	}
}

// followPause closes the time of a signed pause that has begun.
func (b *Log) followPause(l *Line, p *fleet.Profile, limit time.Time) {
	r, closed := &l.Hours, Interval{Stamp(p.Start()), fleet.Earlier(Stamp(p.Until), limit)}
	if !closed.Until.After(fleet.Later(r.Until, l.Seen)) {
		return
	}
	// The computer may have sold offline before a given start, also after a clean stop. Nobody has signed for that.
	if p.From.IsZero() {
		closed.Since = l.through()
	}
	b.closeHours(l, closed, SignOff{By: p.Signed.By, At: Stamp(p.Signed.At), Reason: p.Signed.Reason})
	r.Until, r.Over = closed.Until, false
	b.Touch(Progress)
}

// closeHours adds the part of an interval that is neither marked nor closed.
func (b *Log) closeHours(l *Line, v Interval, s SignOff) {
	r := &l.Hours
	v.Since = fleet.Later(v.Since, l.through())
	if n := len(r.Closed); n > 0 {
		last := &r.Closed[n-1]
		v.Since = fleet.Later(v.Since, last.Until)
		if v.Since.Equal(last.Until) && last.SignOff == s {
			last.Until = fleet.Later(last.Until, v.Until)
			return
		}
	}
	if v.Since.Before(v.Until) {
		r.Closed = append(r.Closed[max(len(r.Closed)+1-maxClosed, 0):], Period{Interval: v, State: Closed, SignOff: s})
		b.Touch(Event)
	}
}

// split returns the parts of a line's waiting time, of which the signed ones are closed. A [Closure] would also
// accept the waiting time of the edge's other computers.
func (r *closedHours) split(waiting Finding) []Finding {
	var closures []Closure
	for _, p := range r.Closed {
		closures = append(closures, Closure{Interval: p.Interval, SignOff: p.SignOff, Waiting: true})
	}
	return applyClosures([]Finding{waiting}, closures)
}
