package hours

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/fleet/localtime"
)

// Describe returns what the rules result in: the zone's offsets, the usual week, and the special days from now on.
func (c *Calendar) Describe(now time.Time) []string {
	lines := append([]string{c.describeZone(now)}, c.describeWeek()...)
	for _, s := range c.specialDays(now) {
		lines = append(lines, s.String())
	}
	return lines
}

// describeZone lists the offsets of the next twelve months.
func (c *Calendar) describeZone(now time.Time) string {
	const layout = "UTC-07:00"
	t := now.In(c.Zone)
	offset := t.Format(layout)
	text := fmt.Sprintf("%s is %s", c.Zone, offset)
	var changes strings.Builder
	for {
		_, t = t.ZoneBounds()
		if t.IsZero() || t.After(now.AddDate(1, 0, 0)) {
			break
		}
		if next := t.Format(layout); next != offset {
			fmt.Fprintf(&changes, ", from %s %s", t.Format(time.DateOnly), next)
			offset = next
		}
		t = t.Add(2 * oneDay) // package time also reports a bound at the end of a year, and may repeat it
	}
	if changes.String() == "" {
		return text + " all year, without summer time"
	}
	return text + changes.String()
}

// describeWeek returns a line for each set of weekdays with the same usual hours.
func (c *Calendar) describeWeek() (lines []string) {
	usual := slices.DeleteFunc(slices.Clone(c.rules), func(r rule) bool { return r.hasDates() })
	var order []string
	days := map[string]localtime.Days{}
	for _, weekday := range localtime.Week {
		text := usual.last(date{}, weekday).describe()
		if days[text] == 0 {
			order = append(order, text)
		}
		days[text] |= localtime.Only(weekday)
	}
	for _, text := range order {
		lines = append(lines, fmt.Sprintf("%v: %s", days[text], text))
	}
	return lines
}

// describe returns the hours that a rule gives its days. r may be nil.
func (r *rule) describe() string {
	if !r.opens() {
		return "shut"
	}
	var parts []string
	for _, s := range r.spans {
		parts = append(parts, s.String())
	}
	return "open " + strings.Join(parts, ", ")
}

func (s span) String() string {
	clock := func(minutes int) string { return fmt.Sprintf("%02d:%02d", minutes/60, minutes%60) }
	switch {
	case s == span{0, minutesPerDay}:
		return "all day"
	case s.to > minutesPerDay:
		return clock(s.from) + " to " + clock(s.to-minutesPerDay) + " of the next day"
	}
	return clock(s.from) + "-" + clock(s.to)
}

// special is some days within one range of a rule's dates, on which the same rule wins.
type special struct {
	dated, winner *rule
	first, last   time.Time
	weekdays      localtime.Days
}

func (s *special) String() string {
	text := s.first.Format(time.DateOnly)
	if s.last.After(s.first) {
		text += " to " + s.last.Format(time.DateOnly)
	}
	text += fmt.Sprintf(" (%v): %s", s.weekdays, s.winner.describe())
	if s.winner.text != s.dated.text {
		text += fmt.Sprintf(", because %q replaces %q", s.winner.text, s.dated.text)
	}
	return text
}

// describedYears is how far ahead specialDays looks for dates with a year. The others recur after one.
const describedYears = 5

// specialDays returns the days that rules with dates select, from today on.
func (c *Calendar) specialDays(now time.Time) (all []*special) {
	dated := slices.DeleteFunc(slices.Clone(c.rules), func(r rule) bool { return !r.hasDates() })
	today := c.dayOf(now)
	recurs, end := today.AddDate(1, 0, 0), today.AddDate(describedYears, 0, 0)
	var current []*special
	for day := today; day.Before(end) && len(dated) > 0; day = day.Add(oneDay) {
		if day.Equal(recurs) {
			dated = slices.DeleteFunc(slices.Clone(dated), func(r rule) bool { return r.dates[0].first.year == 0 })
		}
		d, weekday := dateOf(day), day.Weekday()
		current = slices.DeleteFunc(current, func(s *special) bool { return !s.dated.hasDate(d) })
		r := dated.last(d, weekday)
		if r == nil {
			continue
		}
		winner := c.rules.last(d, weekday)
		i := slices.IndexFunc(current, func(s *special) bool { return s.dated.text == r.text && s.winner == winner })
		if i < 0 {
			i = len(current)
			current = append(current, &special{dated: r, winner: winner, first: day})
			all = append(all, current[i])
		}
		current[i].last = day
		current[i].weekdays |= localtime.Only(weekday)
	}
	return all
}
