package completeness

import (
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/hours"
)

// A sign-off for waiting time covers only what the hub knew then. This file handles the messages that turn up for
// such time, whoever has signed it.

// signedTime returns the waiting time of a computer that its hours, a pause, a new export or a person have closed.
func (b *Log) signedTime(l *Line) (list []Interval) {
	for i := range l.Hours.Closed {
		list = l.appendUnmarked(list, l.Hours.Closed[i].Interval)
	}
	for _, v := range b.review().waiting {
		list = l.appendUnmarked(list, v)
	}
	return list
}

// signedEnds returns the closed gaps in which a computer's export had ended. The export may bring their messages
// when it returns.
func (b *Log) signedEnds(l *Line) (list []Interval) {
	for _, v := range b.review().signedEnds {
		list = l.appendUnmarked(list, v)
	}
	return list
}

// appendUnmarked appends the part of v after the line's last watermark, if there is one.
func (l *Line) appendUnmarked(list []Interval, v Interval) []Interval {
	if !v.endsAfter(l.through()) {
		return list
	}
	return append(list, v.Within(Interval{Since: l.through()}))
}

// span returns the shortest interval that has all of a list, which must not be empty.
func span(list []Interval) Interval {
	all := list[0]
	for _, v := range list[1:] {
		all = all.Join(v)
	}
	return all
}

// backlog describes the latest link on which messages of signed time have waited. The signed time up to Until waits
// again, until a watermark passes it, or someone signs after the start of that link.
type backlog struct {
	Until time.Time `json:"until"`
	Link  time.Time `json:"link"` // its start
}

// noteBacklog looks for waiting messages that are older than the end of the signed time.
func (b *Log) noteBacklog(l *Line, rows []*fleet.Export) {
	waits := func(x *fleet.Export) bool { return x.Waiting > 0 }
	if l.Hours.Backlog.Link.Equal(l.Connected) || !slices.ContainsFunc(rows, waits) {
		return
	}
	signed := b.signedTime(l)
	if len(signed) == 0 {
		return
	}
	all := span(signed)
	if slices.ContainsFunc(rows, func(x *fleet.Export) bool { return waits(x) && all.endsAfter(x.Oldest) }) {
		l.Hours.Backlog = backlog{Until: all.Until, Link: l.Connected}
		b.Touch(Event)
	}
}

// reopens returns the part of a line's waiting time that no earlier sign-off covers any more.
func (k backlog) reopens(waiting Finding) (_ Finding, ok bool) {
	waiting.Interval = waiting.Within(Interval{Until: k.Until})
	waiting.Found, waiting.Reopens = k.Link, true
	return waiting, waiting.State == Waiting && waiting.Since.Before(k.Until)
}

// late describes the latest backlog that has arrived for closed time of an earlier day.
type late struct {
	Msgs  uint64    `json:"msgs"` // an upper bound
	First string    `json:"first_day"`
	Last  string    `json:"last_day"`
	Found time.Time `json:"found"`
	Link  time.Time `json:"link"` // the start of the link that has brought it
}

// NoteArrivals looks for messages that have arrived on a link after their time was closed, and their day has ended.
// Without a calendar, the days are those of the edge's own zone.
func (b *Log) NoteArrivals(now time.Time, l *Line, e *fleet.Edge, c *hours.Calendar) {
	rows, r := b.rows(e), &l.Hours
	if len(rows) == 0 || !Stamp(e.Connected).Equal(l.Connected) {
		return
	}
	arrived := rows[0].Arrivals
	counted := r.Late.Link.Equal(l.Connected) && arrived.Msgs <= r.Late.Msgs
	if counted || arrived.Msgs <= l.link.arrived {
		return
	}
	l.link.arrived = arrived.Msgs
	zone := time.FixedZone("", e.Zone)
	if c != nil {
		zone = c.Zone
	}
	y, m, d := now.In(zone).Date()
	today := time.Date(y, m, d, 0, 0, 0, 0, zone)
	stored := Interval{arrived.First, fleet.Earlier(arrived.Last.Add(time.Microsecond), today)}
	closed := append(b.signedTime(l), b.signedEnds(l)...)
	closed = slices.DeleteFunc(closed, func(v Interval) bool { return !v.Overlaps(stored) })
	if len(closed) == 0 || !stored.Since.Before(stored.Until) {
		return
	}
	hit := stored.Within(span(closed))
	day := func(t time.Time) string { return t.In(zone).Format(time.DateOnly) }
	last := hit.Until.Add(-time.Microsecond)
	r.Late = late{arrived.Msgs, day(hit.Since), day(last), Stamp(now), l.Connected}
	b.Touch(Event)
}

// lateAlarm returns the event of the latest late backlog, or nil.
func (b *Log) lateAlarm() *health.Condition {
	var latest late
	for _, l := range b.Lines {
		if l.Hours.Late.Found.After(latest.Found) {
			latest = l.Hours.Late
		}
	}
	if latest.Msgs == 0 {
		return nil
	}
	days, msgs := latest.First, "up to "+fleet.Number(latest.Msgs)+" messages"
	if latest.Last != latest.First {
		days += " to " + latest.Last
	}
	if latest.Msgs == 1 {
		msgs = "1 message"
	}
	return new(health.ExportLate.New("Run the reports of %s again: %s for %s arrived after that time was closed.", days, msgs, b.Stream).
		Of(health.Object{Type: "export", Name: b.Stream}).Occurred(latest.Msgs, latest.Found))
}
