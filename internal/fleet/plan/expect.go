package plan

import (
	"errors"
	"strings"
	"time"

	"petiole/internal/fleet/localtime"
)

// Expect is how long an export may get no message before an operator should check it. The zero value
// expects nothing. It is no part of a [Plan], so it also works for edges that take no plans.
type Expect struct {
	Within time.Duration `json:"within_ns"`
	Hours  Schedule      `json:"hours,omitempty"` // it applies only in these hours, by the edge's local time
	Days   Days          `json:"days,omitempty"`  // and only if they begin on one of these days
	// Open says that it applies only while the edge's calendar is open, which only the hub knows. The methods ignore it.
	Open bool `json:"open,omitempty"`
}

// Validate checks that the expectation can be missed.
func (e Expect) Validate() error {
	if err := e.Hours.validate(); err != nil {
		return err
	}
	if canonical, _ := ParseDays(string(e.Days)); canonical != e.Days {
		return errors.New(`its days have to be like "Mon-Sat"`)
	}
	switch from, to, _ := e.Hours.minutes(); {
	case e.Open && (e.Hours != "" || e.Days != ""):
		return errors.New(`it has both "open" and hours of its own; leave out one of them`)
	case e.Within < time.Second:
		return errors.New(`it is less than a second; write "1h", or "none"`)
	case e.Hours != "" && e.Within >= time.Duration((to-from+minutesPerDay)%minutesPerDay)*time.Minute:
		return errors.New("it is not shorter than its hours; shorten it, or leave out the hours")
	}
	return nil
}

const minutesPerDay = 24 * 60

// String returns the form that flags and files take.
func (e Expect) String() string {
	text := e.Within.String()
	if e.Within%time.Minute == 0 {
		text = strings.TrimSuffix(text, "0s")
	}
	if e.Within%time.Hour == 0 {
		text = strings.TrimSuffix(text, "0m")
	}
	if e.Open {
		text += " open"
	}
	return strings.Join(strings.Fields(text+" "+string(e.Days)+" "+string(e.Hours)), " ")
}

// Applies reports whether now, in the edge's time zone, lies within the days and hours.
func (e Expect) Applies(now time.Time) bool { return e.Hours.Open(now) && e.Days.has(e.dayStart(now)) }

// dayStart returns when the hours last began, or without hours the day.
func (e Expect) dayStart(now time.Time) time.Time {
	from, _, _ := e.Hours.minutes() // 0 without hours
	year, month, day := now.Date()
	if 60*now.Hour()+now.Minute() < from {
		day--
	}
	return localtime.At(year, month, day, from, now.Location())
}

// Missed reports whether a silence since that time is too long. now is in the edge's time zone. Only
// the time since the last closed hour or day counts.
func (e Expect) Missed(since, now time.Time) bool {
	if e.Within == 0 || since.IsZero() || now.Sub(since) < e.Within || !e.Applies(now) {
		return false
	}
	opened := e.dayStart(now)
	for range 7 {
		before := opened.Add(-time.Minute)
		if !e.Applies(before) {
			return now.Sub(opened) >= e.Within
		}
		opened = e.dayStart(before)
	}
	return true // it never closes
}

// ParseExpect parses a duration, which hours may follow: "1h", "1h open" or "1h 08:00-20:00". "none" gives
// the zero value.
func ParseExpect(text string) (e Expect, err error) {
	text = strings.TrimSpace(text)
	if strings.EqualFold(text, "none") {
		return e, nil
	}
	within, rest, _ := strings.Cut(text, " ")
	if e.Within, err = ParseDuration(strings.TrimSuffix(within, ",")); err != nil {
		return e, errors.New(`it does not begin with a duration and its unit; write "1h", "1h 08:00-20:00" or "none"`)
	}
	if word, more, _ := strings.Cut(strings.TrimSpace(rest), " "); strings.EqualFold(word, "open") {
		e.Open, rest = true, more
	}
	hours := strings.TrimLeftFunc(rest, func(r rune) bool { return r < '0' || r > '9' })
	if days := strings.Trim(strings.TrimSuffix(rest, hours), " ,"); days != "" && !strings.EqualFold(days, "none") {
		if e.Days, err = ParseDays(days); err != nil {
			return e, err
		}
	}
	if hours != "" {
		if e.Hours, err = ParseSchedule(hours); err != nil {
			return e, err
		}
	}
	return e, e.Validate()
}
