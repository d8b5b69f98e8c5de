// Package cron parses the patterns of message schedules, and computes when they are due. The grammar
// is nats-server's:
//
//	@at 2030-01-01T00:00:00Z   once
//	@every 90s                 at an interval of at least a second
//	0 30 6 * * mon-fri         second, minute, hour, day of the month, month, day of the week
//	@hourly, @daily, ...       short forms of the six fields
package cron

import (
	"strconv"
	"strings"
	"time"
)

// Kind is the form of a pattern.
type Kind uint8

// The forms of a pattern.
const (
	Once     Kind = iota // @at
	Interval             // @every
	Calendar             // six fields, or a short form of them
)

// Pattern says when a schedule is due.
type Pattern struct {
	Kind  Kind
	at    time.Time
	every time.Duration

	second, minute, hour, day, month, weekday field
}

// field is the set of values that one of the six fields selects.
type field struct {
	values uint64
	open   bool // the field has a "*" or "?" without a step above 1
}

func (f field) has(v int) bool { return f.values>>v&1 != 0 }

// expand returns the six fields for which a short form stands. It returns any other text unchanged.
func expand(text string) string {
	switch text {
	case "@yearly", "@annually":
		return "0 0 0 1 1 *"
	case "@monthly":
		return "0 0 0 1 * *"
	case "@weekly":
		return "0 0 0 * * 0"
	case "@daily", "@midnight":
		return "0 0 0 * * *"
	case "@hourly":
		return "0 0 * * * *"
	}
	return text
}

// Parse parses a pattern, and reports whether it is valid.
func Parse(text string) (p Pattern, ok bool) {
	var err error
	if rest, found := strings.CutPrefix(text, "@at "); found {
		p.at, err = time.Parse(time.RFC3339, rest)
		return p, err == nil
	}
	if rest, found := strings.CutPrefix(text, "@every "); found {
		p.Kind = Interval
		p.every, err = time.ParseDuration(rest)
		return p, err == nil && p.every >= time.Second
	}
	p.Kind = Calendar
	words := strings.Fields(expand(text))
	if len(words) != 6 {
		return p, false
	}
	return p, p.second.parse(words[0], domain{0, 59, ""}) &&
		p.minute.parse(words[1], domain{0, 59, ""}) &&
		p.hour.parse(words[2], domain{0, 23, ""}) &&
		p.day.parse(words[3], domain{1, 31, ""}) &&
		p.month.parse(words[4], domain{1, 12, "janfebmaraprmayjunjulaugsepoctnovdec"}) &&
		p.weekday.parse(words[5], domain{0, 6, "sunmontuewedthufrisat"})
}

// domain describes the values that a field may have.
type domain struct {
	lowest, highest int
	names           string // three letters for each value
}

// value parses a number or a name.
func (d domain) value(text string) (int, bool) {
	for i := 0; i < len(d.names); i += 3 {
		if len(text) == 3 && strings.EqualFold(text, d.names[i:i+3]) {
			return d.lowest + i/3, true
		}
	}
	v, err := strconv.Atoi(text)
	return v, err == nil && v >= d.lowest && v <= d.highest
}

// parse reads a list of items such as "5", "1-5", "*/10" and "3/10".
func (f *field) parse(text string, d domain) bool {
	for item := range strings.SplitSeq(text, ",") {
		if item != "" && !f.add(item, d) {
			return false
		}
	}
	return true
}

func (f *field) add(item string, d domain) bool {
	span, stepText, stepped := strings.Cut(item, "/")
	step := 1
	if stepped {
		var err error
		if step, err = strconv.Atoi(stepText); err != nil || step < 1 {
			return false
		}
	}
	from, to, ranged := strings.Cut(span, "-")
	first, last, ok := d.lowest, d.highest, true
	if from == "*" || from == "?" {
		f.open = f.open || step == 1
	} else if first, ok = d.value(from); ok && ranged {
		last, ok = d.value(to)
	} else if !stepped {
		last = first
	}
	if !ok || first > last {
		return false
	}
	for v := first; v <= last; v += min(step, 64) {
		f.values |= 1 << v
	}
	return true
}

// Next returns when the pattern is next due after a given time. A pattern of kind Once returns its
// time even if that has passed. Only a Calendar pattern uses the zone. Next returns false if such a
// pattern has no match in the next five calendar years.
func (p *Pattern) Next(after time.Time, zone *time.Location) (time.Time, bool) {
	switch p.Kind {
	case Once:
		return p.at, true
	case Interval:
		return after.UTC().Round(time.Second).Add(p.every), true
	}
	if p.second.values == 0 || p.minute.values == 0 || p.hour.values == 0 {
		return time.Time{}, false
	}
	// The search moves through real time. So a local time that daylight saving omits never matches,
	// and one that it repeats matches twice.
	t := after.Truncate(time.Second).Add(time.Second).In(zone)
	for limit := t.Year() + 5; t.Year() <= limit; {
		year, month, day := t.Date()
		hour, minute, second := t.Clock()
		nextHour := t.Add(time.Duration(3600-60*minute-second) * time.Second)
		switch {
		case !p.month.has(int(month)):
			t = later(time.Date(year, month+1, 1, 0, 0, 0, 0, zone), nextHour)
		case !p.hasDay(day, t.Weekday()):
			t = later(time.Date(year, month, day+1, 0, 0, 0, 0, zone), nextHour)
		case !p.hour.has(hour):
			t = nextHour
		case !p.minute.has(minute):
			t = t.Add(time.Duration(60-second) * time.Second)
		case !p.second.has(second):
			t = t.Add(time.Second)
		default:
			return t, true
		}
	}
	return time.Time{}, false
}

// later keeps the search moving where daylight saving omits midnight, for which time.Date may return
// a time on the day before.
func later(midnight, nextHour time.Time) time.Time {
	if midnight.After(nextHour) {
		return midnight
	}
	return nextHour
}

// hasDay follows cron's rule: if both fields for days are restricted, either may match.
func (p *Pattern) hasDay(day int, weekday time.Weekday) bool {
	if p.day.open || p.weekday.open {
		return p.day.has(day) && p.weekday.has(int(weekday))
	}
	return p.day.has(day) || p.weekday.has(int(weekday))
}
