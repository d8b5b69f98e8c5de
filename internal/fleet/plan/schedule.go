package plan

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/fleet/localtime"
)

// Schedule is the part of each day in which an export or an import may use the link, such as
// "22:00-06:00". It follows the edge's local time. The zero value is the whole day.
type Schedule string

const day = 24 * 60 // minutes

var schedule = lazyregexp.New(`^(\d\d?):(\d\d)\s*[-–]\s*(\d\d?):(\d\d)$`)

// ParseSchedule parses a schedule and returns its canonical form. "none" gives the zero value.
func ParseSchedule(text string) (Schedule, error) {
	text = strings.TrimSpace(text)
	if strings.EqualFold(text, "none") {
		return "", nil
	}
	if i := strings.IndexAny(text, "0123456789"); i > 0 {
		if _, err := localtime.ParseDays(text[:i]); err == nil {
			return "", errors.New(`it applies on every day; write only the times, such as "22:00-06:00"`)
		}
	}
	from, to, err := Schedule(text).minutes()
	if err != nil {
		return "", err
	}
	return Schedule(fmt.Sprintf("%02d:%02d-%02d:%02d", from/60, from%60, to/60, to%60)), nil
}

// minutes returns the schedule's start and end, in minutes after midnight.
func (s Schedule) minutes() (from, to int, _ error) {
	m := schedule().FindStringSubmatch(string(s))
	if m == nil {
		return 0, 0, errors.New(`it is not two times of the day; write "22:00-06:00", or "none"`)
	}
	var n [4]int
	for i := range n {
		n[i], _ = strconv.Atoi(m[1+i]) // cannot fail: one or two digits
	}
	switch from, to = 60*n[0]+n[1], 60*n[2]+n[3]; {
	case n[1] > 59, n[3] > 59, from > day, to > day:
		return 0, 0, errors.New("a time is out of range; use 00:00 to 24:00")
	case from%day == to%day:
		return 0, 0, errors.New(`it begins when it ends; write "none" for the whole day`)
	}
	return from % day, to, nil
}

func (s Schedule) validate() error {
	if canonical, _ := ParseSchedule(string(s)); canonical != s {
		return errors.New(`the schedule has to be like "22:00-06:00"`)
	}
	return nil
}

// Open reports whether the time t, in its own time zone, lies within the schedule.
func (s Schedule) Open(t time.Time) bool {
	if s == "" {
		return true
	}
	from, to, _ := s.minutes()
	now := 60*t.Hour() + t.Minute()
	if from < to {
		return from <= now && now < to
	}
	return from <= now || now < to
}

// LastOpened returns the start of the latest hours that have ended by the time t, in t's own time zone.
func (s Schedule) LastOpened(t time.Time) time.Time {
	from, to, _ := s.minutes()
	sinceEnd := (60*t.Hour() + t.Minute() - to + day) % day
	length := (to - from + day) % day
	return t.Truncate(time.Minute).Add(-time.Duration(sinceEnd+length) * time.Minute)
}

const pausedPrefix = "its schedule is "

// Paused returns the reason to show while the schedule is not open.
func (s Schedule) Paused() string {
	if tz := UnknownZone(); tz != "" {
		return fmt.Sprintf("%s%s in UTC, because TZ=%q names no time zone", pausedPrefix, s, tz)
	}
	return pausedPrefix + string(s)
}

// PausedBy returns the schedule that a result of [Schedule.Paused] names, or "" for any other reason.
func PausedBy(reason string) Schedule {
	rest, ok := strings.CutPrefix(reason, pausedPrefix)
	if !ok {
		return ""
	}
	hours, _, _ := strings.Cut(rest, " ")
	s, _ := ParseSchedule(hours) // "" after an error
	return s
}

// UnknownZone returns the variable TZ if it names no time zone, and otherwise "". Package time then
// takes UTC for the local time, without an error.
func UnknownZone() string { return unknownZone(os.Getenv("TZ"), time.Local) }

func unknownZone(tz string, local *time.Location) string {
	if name := strings.TrimPrefix(tz, ":"); name == "" || name == "UTC" || name == "UTC0" || local.String() != "UTC" {
		return ""
	}
	return tz
}

// NextMinute returns a channel that fires when the wall clock's next minute begins. Schedules are
// checked that often, so they follow a clock that is set.
func NextMinute() <-chan time.Time {
	now := time.Now()
	return time.After(time.Minute - time.Duration(now.Second())*time.Second - time.Duration(now.Nanosecond()))
}
