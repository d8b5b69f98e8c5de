package localtime

import (
	"strings"
	"time"
	_ "time/tzdata" // a container has no files of time zones
	"unicode"
)

// Zone returns the time zone with a name, also one such as "utc" or "europe/london". The zone has the exact name.
func Zone(name string) (*time.Location, bool) {
	for _, spelling := range []string{name, strings.ToUpper(name), capitalize(name)} {
		if zone, err := time.LoadLocation(spelling); err == nil {
			return zone, true
		}
	}
	return nil, false
}

// capitalize begins each word with a capital letter, as in "America/New_York".
func capitalize(name string) string {
	var b strings.Builder
	inWord := false
	for _, r := range strings.ToLower(name) {
		if !inWord {
			r = unicode.ToUpper(r)
		}
		b.WriteRune(r)
		inWord = unicode.IsLetter(r)
	}
	return b.String()
}

// At returns when the clocks of a zone reach a time, in minutes after the midnight of a day. If they skip that time,
// it returns the moment of the jump. [time.Date] would be up to an hour off, in either direction.
func At(year int, month time.Month, day, minutes int, zone *time.Location) time.Time {
	t := time.Date(year, month, day, 0, minutes, 0, 0, zone)
	_, offset := t.Zone()
	shown := t.Unix() + int64(offset)
	wanted := time.Date(year, month, day, 0, minutes, 0, 0, time.UTC).Unix()
	previousJump, nextJump := t.ZoneBounds()
	switch {
	case shown < wanted:
		return nextJump
	case shown > wanted:
		return previousJump
	}
	return t
}
