package hours

import (
	"iter"
	"maps"
	"slices"
	"time"

	"petiole/internal/fleet/localtime"
)

// HiddenRule is a rule that has no effect, because later rules replace it.
type HiddenRule struct {
	Rule    string
	By      string // one of those later rules
	Special bool   // Rule has dates and By has none, so they are probably in the wrong order
}

// HiddenRules returns the rules that later ones replace on all their days. A holiday counts too if it is left
// with days that are shut anyway, as in "Dec 25 off; Mo-Sa 08:00-20:00".
func (c *Calendar) HiddenRules() (hidden []HiddenRule) {
	years := c.sampleYears()
	for i := range c.rules {
		if by := c.hiddenBy(i, years); by != nil {
			r := &c.rules[i]
			hidden = append(hidden, HiddenRule{Rule: r.text, By: by.text, Special: r.hasDates() && !by.hasDates()})
		}
	}
	return hidden
}

// UnsortedRules returns the rules in which a span begins before the one in front of it, as in "9:00-12:30,1:30-5:30".
func (c *Calendar) UnsortedRules() (texts []string) {
	for i := range c.rules {
		if r := &c.rules[i]; r.unsorted {
			texts = append(texts, r.text)
		}
	}
	return texts
}

// hiddenBy returns a rule that replaces the one with index i, or nil if that has an effect on some day.
func (c *Calendar) hiddenBy(i int, years map[int]bool) (by *rule) {
	r := &c.rules[i]
	isHoliday := r.hasDates() && len(r.spans) == 0
	for d, weekday := range sampleDays(r, years) {
		if later := c.rules[i+1:].last(d, weekday); later != nil {
			by = later
		} else if !isHoliday || c.rules[:i].last(d, weekday).opens() {
			return nil
		}
	}
	return by
}

// sampleYears returns years that stand for all. It maps those that the rules name to true. Each other one stands for
// all years up to the next named one.
func (c *Calendar) sampleYears() map[int]bool {
	const beforeAll = 1896 // a leap year
	years := map[int]bool{beforeAll: false}
	for i := range c.rules {
		for _, dates := range c.rules[i].dates {
			if dates.first.year != 0 {
				years[dates.first.year], years[dates.last.year] = true, true
			}
		}
	}
	for _, year := range slices.Collect(maps.Keys(years)) {
		if years[year] && !years[year+1] {
			years[year+1] = false
		}
	}
	return years
}

// sampleDays yields the days of the sample years that a rule selects. In a year that stands for others, each date
// falls on every weekday.
func sampleDays(r *rule, years map[int]bool) iter.Seq2[date, time.Weekday] {
	return func(yield func(date, time.Weekday) bool) {
		for _, year := range slices.Sorted(maps.Keys(years)) {
			for day := time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC); day.Year() == year; day = day.Add(oneDay) {
				d := dateOf(day)
				if !r.hasDate(d) {
					continue
				}
				for _, weekday := range localtime.Week {
					occurs := !years[year] || weekday == day.Weekday()
					if occurs && r.weekdays.Has(weekday) && !yield(d, weekday) {
						return
					}
				}
			}
		}
	}
}
