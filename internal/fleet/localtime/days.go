// Package localtime has what all settings about time share: weekdays, durations, time zones and the start of summer time.
package localtime

import (
	"errors"
	"strings"
	"time"
)

// Days is a set of weekdays, with a bit for each [time.Weekday].
type Days uint8

// EveryDay has all seven days.
const EveryDay Days = 1<<7 - 1

// Week lists the days in the order in which they are printed.
var Week = [...]time.Weekday{time.Monday, time.Tuesday, time.Wednesday, time.Thursday, time.Friday, time.Saturday, time.Sunday}

// Only returns the set with one day.
func Only(day time.Weekday) Days { return 1 << day }

// Has reports whether the set has a day.
func (d Days) Has(day time.Weekday) bool { return d&Only(day) != 0 }

// String returns a form such as "Mon-Wed,Sat", which every release reads.
func (d Days) String() string {
	var b strings.Builder
	for i, day := range Week {
		switch {
		case !d.Has(day):
		case i == 0 || !d.Has(Week[i-1]):
			b.WriteString("," + day.String()[:3])
		case i == len(Week)-1 || !d.Has(Week[i+1]):
			b.WriteString("-" + day.String()[:3])
		}
	}
	return strings.TrimPrefix(b.String(), ",")
}

// ParseWeekday reads the first two or more letters of a day's English name, in any case.
func ParseWeekday(word string) (time.Weekday, bool) {
	for _, day := range Week {
		name := day.String()
		if len(word) >= 2 && len(word) <= len(name) && strings.EqualFold(word, name[:len(word)]) {
			return day, true
		}
	}
	return 0, false
}

// ParseDays reads a list of days and ranges, such as "Mo,Wed-Friday". A range may run over the weekend.
// A colon may end the list.
func ParseDays(text string) (days Days, _ error) {
	text = strings.TrimSuffix(strings.TrimSpace(text), ":")
	for item := range strings.SplitSeq(strings.ReplaceAll(text, "–", "-"), ",") {
		first, last, isRange := strings.Cut(item, "-")
		if !isRange {
			last = first
		}
		from, knowsFirst := ParseWeekday(strings.TrimSpace(first))
		to, knowsLast := ParseWeekday(strings.TrimSpace(last))
		if !knowsFirst || !knowsLast {
			return 0, errors.New("it has an unknown day; write days such as Mo-Sa, or Mon,Wed-Fri")
		}
		for day := from; day != to; day = (day + 1) % 7 {
			days |= Only(day)
		}
		days |= Only(to)
	}
	return days, nil
}
