package main

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/localtime"
)

// rangeFlags name a period.
type rangeFlags struct{ day, from, to, zone string }

const (
	// maxSplit bounds the range of --by day.
	maxSplit = 400 * 24 * time.Hour
	// maxAhead bounds the end of a range, so that a mistyped year is an error and not a long wait.
	maxAhead = 367 * 24 * time.Hour
)

// resolve returns the period and its zone. The period has no end if that is "now", which the hub's clock decides.
func (f rangeFlags) resolve(now time.Time) (v completeness.Interval, zone *time.Location, err error) {
	zone, known := localtime.Zone(cmp.Or(f.zone, "Local"))
	if !known {
		return v, nil, usage("--zone %.64q is no time zone: write it like Europe/London, America/New_York or UTC", f.zone)
	}
	now = now.In(zone)
	switch {
	case f.from == "" && f.to != "":
		err = usage("--to needs --from; for one day, use --day")
	case f.from == "":
		var ok bool
		if v.Since, ok = parseDay(cmp.Or(f.day, "yesterday"), now); !ok {
			err = usage("--day %.64q is no date: write it like %s, or say today or yesterday", f.day, now.Format(time.DateOnly))
		}
		v.Until = midnight(v.Since, 1)
	default:
		if v.Since, err = parseTime("from", f.from, now); err == nil && cmp.Or(f.to, "now") != "now" {
			v.Until, err = parseTime("to", f.to, now)
		}
	}
	switch {
	case err != nil:
	case v.Since.After(now):
		err = usage("the period begins in the future, at %s: it is now %s", v.Since.In(zone).Format(minuteLayout), now.Format(minuteLayout+" MST"))
	case !cmp.Or(v.Until, now).After(v.Since):
		err = usage("--to must be later than --from. A date means the midnight at which it begins; for one day, use --day")
	case v.Until.Sub(now) > maxAhead:
		err = usage("--to %q is over a year ahead: check the year, or say now", f.to)
	}
	return v, zone, err
}

func parseTime(flag, text string, now time.Time) (time.Time, error) {
	if t, ok := parseDay(text, now); ok {
		return t, nil
	}
	if t, err := time.Parse(time.RFC3339, text); err == nil && t.Year() >= 1970 {
		return t, nil
	}
	if t, ok := parseLocal(withDate(text, now), now); ok {
		return t, nil
	}
	if text == "now" {
		return now, nil
	}
	return time.Time{}, usage("--%s %.64q is no time: write it like %s, '%s' or %s, or say now",
		flag, text, now.Format(time.DateOnly), now.Format(minuteLayout), now.Truncate(time.Hour).Format(time.RFC3339))
}

// parseLocal reads a time as the command prints it, in the zone of now. One without a year is the latest up to tomorrow.
func parseLocal(text string, now time.Time) (time.Time, bool) {
	zone := now.Location()
	for _, layout := range []string{minuteLayout, time.DateTime} {
		n := min(len(text), len(layout))
		t, err := time.ParseInLocation(layout, text[:n], zone)
		suffix := text[n:]
		inZone := suffix == "" || suffix == " "+zone.String() || suffix == t.Format(" MST")
		if err == nil && inZone {
			return t, t.Year() >= 1970
		}
	}
	limit := midnight(now, 2)
	for _, year := range []int{limit.Year(), limit.Year() - 1} {
		t, err := time.ParseInLocation(minuteLayout, strconv.Itoa(year)+"-"+text, zone)
		if err == nil && t.Before(limit) {
			return t, true
		}
	}
	return time.Time{}, false
}

// namedDays has the distance of each from today.
var namedDays = map[string]int{"yesterday": -1, "today": 0, "tomorrow": 1}

// withDate replaces the name of a day at the start of a text, as in "yesterday 04:00", with its date.
func withDate(text string, now time.Time) string {
	name, _, _ := strings.Cut(text, " ")
	days, ok := namedDays[strings.ToLower(name)]
	if !ok {
		return text
	}
	return midnight(now, days).Format(time.DateOnly) + text[len(name):]
}

// parseDay returns the start of a day in the zone of now.
func parseDay(text string, now time.Time) (time.Time, bool) {
	if days, ok := namedDays[strings.ToLower(text)]; ok {
		return midnight(now, days), true
	}
	noon, err := time.ParseInLocation(time.DateOnly+" 15", text+" 12", now.Location())
	return midnight(noon, 0), err == nil && noon.Year() >= 1970
}

// midnight returns the first instant of the day that is some days after t's. A zone may skip or repeat 00:00.
func midnight(t time.Time, days int) time.Time {
	const step = 15 * time.Minute
	year, month, day := t.Date()
	start := time.Date(year, month, day+days, 12, 0, 0, 0, t.Location())
	if days > 0 && start.Day() == day { // the zone has skipped a whole day
		return midnight(t, days+1)
	}
	for day = start.Day(); start.Add(-step).Day() == day; {
		start = start.Add(-step)
	}
	return start
}
