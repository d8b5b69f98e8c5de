package hours

import (
	"fmt"
	"strings"
	"time"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/fleet/localtime"
)

var (
	isoDate = lazyregexp.New(`\b(\d{4})-(0?[1-9]|1[0-2])-(\d\d?)\b`)
	word    = lazyregexp.New(`(\pL+)(\s*:\s*)?`)
)

// Respell rewrites what people type in the syntax of opening_hours: "Monday-Friday:" becomes "Mo-Fr", and "2027-12-25"
// becomes "2027 Dec 25". A text in that syntax stays as it is, and so is no change.
func Respell(text string) string {
	text = isoDate().ReplaceAllStringFunc(text, func(date string) string {
		m := isoDate().FindStringSubmatch(date)
		return fmt.Sprintf("%s %.3s %s", m[1], time.Month(number(m[2])), m[3])
	})
	return word().ReplaceAllStringFunc(text, respellWord)
}

// respellWord shortens the name of a weekday or a month. It removes a colon after a weekday.
func respellWord(text string) string {
	m := word().FindStringSubmatch(text)
	name, colon := m[1], m[2]
	if day, ok := localtime.ParseWeekday(name); ok {
		if len(name) > 3 {
			name = day.String()[:2]
		}
		if colon != "" {
			return name + " "
		}
		return name
	}
	for month := time.January; month <= time.December; month++ {
		if len(name) > 3 && strings.HasPrefix(strings.ToLower(month.String()), strings.ToLower(name)) {
			return month.String()[:3] + colon
		}
	}
	return text
}
