package reduce

import (
	"testing"
	"time"
)

func TestParseTime(t *testing.T) {
	zone := parse(t, "every=1h zone=Europe/Berlin").Zone
	for want, texts := range map[string][]string{
		"2010-12-01T08:26:00Z":   {"2010-12-01 09:26:00", "2010-12-01T09:26", "2010-12-01t08:26:00z", "2010-12-01 08:26:00 UTC", "2010-12-01T03:26:00-05", "2010-12-01 13:56:00 +0530", "1291191960"},
		"2010-12-01T08:26:00.5Z": {"2010-12-01T09:26:00.5000000+01:00", "1291191960.5", "1291191960500", "1.2911919605e15", "1291191960500000000"},
		"2010-11-30T23:00:00Z":   {"2010-12-01"},
		"2026-10-25T00:30:00Z":   {"2026-10-25 02:30:00"}, // repeated
		"2026-10-25T02:30:00Z":   {"2026-10-25 03:30:00"},
		"2026-03-29T01:30:00Z":   {"2026-03-29 02:30:00", "2026-03-29 03:30:00"}, // the first is skipped
		"":                       {"", "-1", "0", "45322.5", "20240131", "202401310830", "20240131083000", "9e19", "639030000000000000", "7258118400", "1969-12-31", "2200-01-02", "0001-01-01T00:00:00Z", "2010-02-30", "01.12.2010", "2010-12-01 08", "2010-12-01 08:26:00+1"},
	} {
		for _, text := range texts {
			got := ""
			if at, ok := ParseTime([]byte(text), zone); ok {
				got = time.Unix(0, at).UTC().Format(time.RFC3339Nano)
			}
			if got != want {
				t.Errorf("%q is %q, want %q", text, got, want)
			}
		}
	}
}

func TestPeriods(t *testing.T) {
	for _, c := range []struct{ rule, start, end string }{
		{"every=1h zone=Asia/Kathmandu", "2020-01-01T09:00:00+05:45", "2020-01-01T10:00:00+05:45"},
		{"every=1h zone=America/New_York", "2013-11-03T01:00:00-04:00", "2013-11-03T01:00:00-05:00"},
		{"every=1h zone=America/New_York", "1969-12-31T19:00:00-05:00", "1969-12-31T20:00:00-05:00"},
		{"every=1d zone=America/New_York", "2013-11-03T00:00:00-04:00", "2013-11-04T00:00:00-05:00"},
		{"every=1d zone=America/Havana", "2020-03-08T01:00:00-04:00", "2020-03-09T00:00:00-04:00"}, // no midnight
		{"every=1d zone=America/Havana", "2020-11-01T00:00:00-04:00", "2020-11-02T00:00:00-05:00"}, // two midnights
		{"every=1d zone=America/St_Johns", "2010-11-07T00:00:00-02:30", "2010-11-08T00:00:00-03:30"},
		{"shifts=06:00,14:00,22:00 zone=Europe/Berlin", "2027-10-30T22:00:00+02:00", "2027-10-31T06:00:00+01:00"},
		{"shifts=02:30,06:00 zone=Europe/Berlin", "2027-10-31T02:30:00+02:00", "2027-10-31T06:00:00+01:00"}, // repeated
		{"shifts=02:45,03:00 zone=Europe/Berlin", "2027-03-28T03:00:00+02:00", "2027-03-28T03:45:00+02:00"}, // skipped, and so later
		{"shifts=06:00", "2027-02-09T06:00:00Z", "2027-02-10T06:00:00Z"},
		{"every=1d zone=Pacific/Apia", "2011-12-29T00:00:00-10:00", "2011-12-31T00:00:00+14:00"},
	} {
		from, _ := time.Parse(time.RFC3339, c.start)
		to, _ := time.Parse(time.RFC3339, c.end)
		for _, at := range []time.Time{from, from.Add(30 * time.Minute), to.Add(-1)} {
			cal := New(parse(t, c.rule)).calendar
			start, end := cal.period(at.UnixNano())
			if a, b := cal.format(nil, start), cal.format(nil, end); string(a) != c.start || string(b) != c.end {
				t.Errorf("%s: %v is in %s to %s", c.rule, at, a, b)
			}
		}
	}
}
