package hours

import (
	"slices"
	"time"
)

// rule gives some days their hours.
type rule struct {
	dates    []dateRange // empty: all dates
	weekdays uint8       // a bit for each [time.Weekday]; 0: all days
	spans    []span      // by their start; empty: shut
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

func (r *rule) selects(d date, weekday time.Weekday) bool {
	onWeekday := r.weekdays == 0 || r.weekdays&(1<<weekday) != 0
	return onWeekday && (len(r.dates) == 0 || slices.ContainsFunc(r.dates, func(dates dateRange) bool { return dates.has(d) }))
}
