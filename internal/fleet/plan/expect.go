package plan

import (
	"errors"
	"strings"
	"time"
)

// Expect is how long an export may get no message before an operator should check it. The zero value
// expects nothing. It is no part of a [Plan], so it also works for edges of an older version.
type Expect struct {
	Within time.Duration `json:"within_ns"`
	Hours  Schedule      `json:"hours,omitempty"` // it applies only in these hours, by the edge's local time
}

// Validate checks that the expectation can be missed.
func (e Expect) Validate() error {
	if err := e.Hours.validate(); err != nil {
		return err
	}
	switch from, to, _ := e.Hours.minutes(); {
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
	return strings.TrimSpace(text + " " + string(e.Hours))
}

// Missed reports whether a silence since that time is too long. now is in the edge's time zone. Only
// the time since the hours last began counts.
func (e Expect) Missed(since, now time.Time) bool {
	if e.Within == 0 || since.IsZero() || !e.Hours.Open(now) {
		return false
	}
	silence := now.Sub(since)
	if from, _, err := e.Hours.minutes(); err == nil {
		open := (60*now.Hour() + now.Minute() - from + minutesPerDay) % minutesPerDay
		silence = min(silence, time.Duration(open)*time.Minute+time.Duration(now.Second())*time.Second)
	}
	return silence >= e.Within
}
