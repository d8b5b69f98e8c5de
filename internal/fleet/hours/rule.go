package hours

import (
	"slices"
	"time"

	"petiole/internal/fleet/localtime"
)

// rule gives some days their hours.
type rule struct {
	text     string      // for messages
	dates    []dateRange // empty: all dates
	weekdays localtime.Days
	spans    []span // by their start; empty: shut
	unsorted bool   // the text has its spans in another order
}

// span is a part of a day, in minutes after its midnight. It may end on the next day.
type span struct{ from, to int }

const minutesPerDay = 24 * 60

// date is a day of the calendar. The year 0 stands for every year.
type date struct{ year, month, day int }

func dateOf(t time.Time) date {
	y, m, d := t.Date()
	return date{y, int(m), d}
}

func (d date) before(o date) bool { return (d.year-o.year)*10000+(d.month-o.month)*100+d.day-o.day < 0 }

// dateRange includes both ends. Either both have a year, or none. Without one, it may run over the new year.
type dateRange struct{ first, last date }

func (r dateRange) has(d date) bool {
	if r.first.year == 0 {
		d.year = 0
	}
	if r.last.before(r.first) {
		return !d.before(r.first) || !r.last.before(d)
	}
	return !d.before(r.first) && !r.last.before(d)
}

func (r *rule) hasDates() bool { return len(r.dates) > 0 }

func (r *rule) hasDate(d date) bool {
	return !r.hasDates() || slices.ContainsFunc(r.dates, func(dates dateRange) bool { return dates.has(d) })
}

// opens reports whether the rule has hours. r may be nil, because a day without a rule is shut.
func (r *rule) opens() bool { return r != nil && len(r.spans) > 0 }

// ruleList has rules in the order in which they are written.
type ruleList []rule

// last returns the rule that wins on a day, or nil.
func (l ruleList) last(d date, weekday time.Weekday) *rule {
	for i := len(l) - 1; i >= 0; i-- {
		if r := &l[i]; r.weekdays.Has(weekday) && r.hasDate(d) {
			return r
		}
	}
	return nil
}
