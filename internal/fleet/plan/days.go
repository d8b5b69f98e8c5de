package plan

import (
	"errors"
	"slices"
	"strings"
	"time"
)

// Days is a set of weekdays in canonical form, such as "Mon-Wed,Sat". The zero value is every day.
type Days string

// week has an element for each day, from Monday.
type week [7]bool

func weekday(index int) time.Weekday { return time.Weekday((index + 1) % 7) }

// ParseDays parses a list of days and ranges. A day has at least three letters of its English name.
func ParseDays(text string) (Days, error) {
	w, err := parseWeek(text)
	if err != nil || !slices.Contains(w[:], false) {
		return "", err
	}
	var b strings.Builder
	for i, in := range w {
		switch {
		case !in:
		case i == 0 || !w[i-1]:
			b.WriteString("," + weekday(i).String()[:3])
		case i == len(w)-1 || !w[i+1]:
			b.WriteString("-" + weekday(i).String()[:3])
		}
	}
	return Days(b.String()[1:]), nil
}

func parseWeek(text string) (w week, _ error) {
	index := func(name string) int {
		name = strings.ToLower(strings.TrimSpace(name))
		for i := range w {
			if len(name) >= 3 && strings.HasPrefix(strings.ToLower(weekday(i).String()), name) {
				return i
			}
		}
		return -1
	}
	for item := range strings.SplitSeq(strings.ReplaceAll(text, "–", "-"), ",") {
		first, last, isRange := strings.Cut(item, "-")
		if !isRange {
			last = first
		}
		from, to := index(first), index(last)
		if from < 0 || to < 0 {
			return w, errors.New(`it has an unknown day; write "1h Mon-Sat 08:00-20:00", or days such as Mon,Wed-Fri`)
		}
		for w[to] = true; from != to; from = (from + 1) % 7 {
			w[from] = true
		}
	}
	return w, nil
}

// has reports whether the set has the day of t.
func (d Days) has(t time.Time) bool {
	if d == "" {
		return true
	}
	w, _ := parseWeek(string(d)) // Expect.Validate has checked it
	return w[(t.Weekday()+6)%7]
}
