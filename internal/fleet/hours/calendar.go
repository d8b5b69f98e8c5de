// Package hours says when an edge's shop is open. It has no clock and does no I/O, apart from loading time zones.
package hours

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"petiole/internal/fleet/localtime"
)

// Entry is one entry of a fleet file's list `hours`.
type Entry struct {
	Edges []string `json:"edges"` // names and patterns
	Zone  string   `json:"zone"`
	Open  []string `json:"open"`            // each has rules in the syntax of OpenStreetMap's opening_hours
	Close []string `json:"close,omitempty"` // the hub's streams whose time is closed during closed hours
}

// Equal reports whether two entries are written alike.
func (e Entry) Equal(o Entry) bool {
	return e.Zone == o.Zone && slices.Equal(e.Edges, o.Edges) && slices.Equal(e.Open, o.Open) && slices.Equal(e.Close, o.Close)
}

// Calendar is a parsed [Entry]. It does not change once it is in use.
type Calendar struct {
	Zone  *time.Location
	Close []string
	// By and At say who has applied it, and when.
	By string
	At time.Time

	rules ruleList
}

// maxRules limits a calendar, because each rule is tried on each day of an absence.
const maxRules = 500

// Calendar parses the entry.
func (e Entry) Calendar() (*Calendar, error) {
	zone, err := ParseZone(e.Zone)
	if err != nil {
		return nil, fmt.Errorf("%.80q: %w", e.Zone, err)
	}
	c := &Calendar{Zone: zone, Close: e.Close}
	for _, text := range e.Open {
		rules, err := parseRules(text)
		if err != nil {
			return nil, fmt.Errorf("%.80q: %w", text, err)
		}
		c.rules = append(c.rules, rules...)
		if len(c.rules) > maxRules {
			return nil, fmt.Errorf("it has more than %d rules; remove those of past years", maxRules)
		}
	}
	if !slices.ContainsFunc(c.rules, func(r rule) bool { return len(r.spans) > 0 }) {
		return nil, errors.New(`it never opens; begin with the usual hours, such as "Mo-Sa 08:00-20:00"`)
	}
	return c, nil
}

// ParseZone returns the time zone with a name. It refuses "Local", on which the nodes of a cluster may disagree.
func ParseZone(name string) (*time.Location, error) {
	zone, ok := localtime.Zone(name)
	if !ok || name == "" || zone == time.Local {
		return nil, errors.New(`it names no time zone; write a name such as "Europe/London"`)
	}
	return zone, nil
}

// spansOn returns the hours that begin on a day, which is a midnight in UTC. The last rule for the day wins.
func (c *Calendar) spansOn(day time.Time) []span {
	if r := c.rules.last(dateOf(day), day.Weekday()); r != nil {
		return r.spans
	}
	return nil
}

// dayOf returns the local day of t, as a midnight in UTC.
func (c *Calendar) dayOf(t time.Time) time.Time {
	y, m, d := t.In(c.Zone).Date()
	return time.Date(y, m, d, 0, 0, 0, 0, time.UTC)
}

// openings yields the start and end of the hours that end after from, and begin before limit. They come in the
// order of their starts, and may overlap.
func (c *Calendar) openings(from, limit time.Time) iter.Seq2[time.Time, time.Time] {
	return func(yield func(start, end time.Time) bool) {
		first, last := c.dayOf(from).Add(-oneDay), c.dayOf(limit)
		for day := first; !day.After(last); day = day.Add(oneDay) {
			y, m, d := day.Date()
			for _, s := range c.spansOn(day) {
				start := localtime.At(y, m, d, s.from, c.Zone)
				end := localtime.At(y, m, d, s.to, c.Zone)
				skipped := !end.After(start) // by the start of summer time
				if !skipped && end.After(from) && start.Before(limit) && !yield(start, end) {
					return
				}
			}
		}
	}
}

const oneDay = 24 * time.Hour

// ShutUntil returns the first time from t on at which the shop is open, but at most limit.
func (c *Calendar) ShutUntil(t, limit time.Time) time.Time {
	for start := range c.openings(t, limit) {
		if start.After(t) {
			return start
		}
		return t
	}
	return limit
}

// Shut reports whether the shop is shut at t.
func (c *Calendar) Shut(t time.Time) bool { return c.ShutUntil(t, t.Add(time.Second)).After(t) }

// OpenSince returns when the shop, which is open at t, has opened. It looks back a week.
func (c *Calendar) OpenSince(t time.Time) (since time.Time) {
	var until time.Time
	for start, end := range c.openings(t.Add(-7*oneDay), t.Add(time.Nanosecond)) {
		if start.After(until) {
			since = start
		}
		if end.After(until) {
			until = end
		}
	}
	return since
}

// Closes reports whether the calendar closes the time of a stream during closed hours.
func (c *Calendar) Closes(stream string) bool { return slices.Contains(c.Close, stream) }

// EarlyStop is how long before the closing time an edge may stop cleanly, and still rest.
const EarlyStop = 30 * time.Minute

// Departure describes the end of a link without a backlog.
type Departure struct {
	Ended    time.Time
	Answered time.Time // the edge had delivered all that it had acknowledged by then
	Clean    bool      // the edge has stopped cleanly, so it has acknowledged nothing since
}

// ClosedFrom returns the shut time with which an edge's closed hours begin, or false if it has left while open.
// The rest ends at the next opening or link.
func (c *Calendar) ClosedFrom(d Departure) (time.Time, bool) {
	if !d.Clean { // sales may wait behind a line that has failed just before the closing time
		return d.Ended, !d.Answered.IsZero() && c.ShutUntil(d.Answered, d.Ended.Add(time.Second)).After(d.Ended)
	}
	closing, limit := d.Ended, d.Ended.Add(EarlyStop)
	for start, end := range c.openings(d.Ended, limit.Add(time.Second)) {
		if !start.After(closing) && end.After(closing) {
			closing = end
		}
	}
	return closing, !closing.After(limit)
}
