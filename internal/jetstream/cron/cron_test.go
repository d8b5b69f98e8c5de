package cron

import (
	"strings"
	"testing"
	"time"
)

func TestNext(t *testing.T) {
	for _, c := range []struct{ pattern, zone, after, want string }{
		{"@at 2020-01-01T01:00:00+01:00", "UTC", "2030-01-01T00:00:00Z", "2020-01-01T01:00:00+01:00"},
		{"@every 90s", "UTC", "2030-01-01T00:00:00.6Z", "2030-01-01T00:01:31Z"},
		{"@hourly", "Asia/Kolkata", "2030-01-01T00:00:00Z", "2030-01-01T06:00:00+05:30"},
		{"@weekly", "UTC", "2030-01-01T00:00:00Z", "2030-01-06T00:00:00Z"},
		{"@yearly", "UTC", "2030-01-01T00:00:00Z", "2031-01-01T00:00:00Z"},
		{"7/20 * * * * ?", "UTC", "2030-01-01T00:00:27Z", "2030-01-01T00:00:47Z"},
		{"0 30 6 * FEB,dec sat-sat", "UTC", "2030-01-01T00:00:00Z", "2030-02-02T06:30:00Z"},
		{"0 0 0 13 * fri", "UTC", "2030-01-01T00:00:00Z", "2030-01-04T00:00:00Z"},
		{"0 0 0 */2 * fri", "UTC", "2030-01-01T00:00:00Z", "2030-01-03T00:00:00Z"},
		{"0 0 0 29 2 *", "UTC", "2030-01-01T00:00:00Z", "2032-02-29T00:00:00Z"},
		{"1/9223372036854775807 * * * * *", "UTC", "2030-01-01T00:00:01Z", "2030-01-01T00:01:01Z"},
		{"0 30 2 * * *", "Europe/Berlin", "2025-03-29T12:00:00Z", "2025-03-31T02:30:00+02:00"},
		{"0 30 2 * * *", "Europe/Berlin", "2025-10-26T00:30:00Z", "2025-10-26T02:30:00+01:00"},
		{"0 0 12 4 11 *", "America/Sao_Paulo", "2018-11-01T00:00:00Z", "2018-11-04T12:00:00-02:00"}, // that day has no midnight
		{"0 0 0 30 2 *", "UTC", "2030-01-01T00:00:00Z", ""},
		{", * * * * *", "UTC", "2030-01-01T00:00:00Z", ""},
	} {
		p, valid := Parse(c.pattern)
		zone, known := Zone(c.zone)
		after, err := time.Parse(time.RFC3339, c.after)
		if !valid || !known || err != nil {
			t.Fatalf("%v: valid %t, known %t, %v", c, valid, known, err)
		}
		if next, ok := p.Next(after, zone); ok != (c.want != "") || ok && next.Format(time.RFC3339) != c.want {
			t.Errorf("%v: got %v, %t", c, next, ok)
		}
	}
}

func TestInvalid(t *testing.T) {
	for _, text := range []string{
		"", "@at", "@at tomorrow", "@every 999ms", "@every -1h", "@reboot", "* * * * *", "* * * * * * *", "60 * * * * *", "* * * 0 * *",
		"* * * * * 7", "5-1 * * * * *", "1-2-3 * * * * *", "*/0 * * * * *", "*/2/2 * * * * *", "-1 * * * * *", "* * * * anf *", "TZ=UTC * * * * *",
	} {
		if _, ok := Parse(text); ok {
			t.Errorf("%q is accepted", text)
		}
	}
	for _, name := range []string{"", "Mars/Olympus", "Europe", "../zoneinfo/UTC", strings.Repeat("./", 40) + "UTC"} {
		if _, ok := Zone(name); ok {
			t.Errorf("the zone %q is accepted", name)
		}
	}
}
