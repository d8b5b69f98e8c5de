package known

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

var noon = time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)

func TestLockedOut(t *testing.T) {
	for script, want := range map[string]string{
		"login:till refuse:till wait:29s":                                         "",
		"login:till refuse:till wait:29s refuse:till wait:1s":                     "till",
		"login:till refuse:till wait:1h login:till":                               "",
		"login:till refuse:till login:scale wait:1h":                              "till",
		"login:till refuse:stranger refuse: wait:1h":                              "",
		"login: leave: login:till refuse: wait:1h":                                "",
		"login: refuse: login:till wait:1h":                                       "",
		"login:till refuse:till restart wait:-1h":                                 "till",
		"login:till leave:till restart wait:192h refuse:till wait:1m":             "till",
		"login:till leave:till wait:217h refuse:till wait:1m":                     "",
		"login:till wait:999h restart wait:1h refuse:till wait:1m":                "till",
		"login:till refuse:till leave:till wait:999h":                             "till",
		"login:till refuse:till leave:till ack wait:999h":                         "",
		"login:till refuse:till leave:till ack wait:150h refuse:till wait:150h":   "till",
		"login:till handshake wait:1m":                                            "",
		"login:admin leave:admin wait:1s login:till leave:till handshake wait:1m": "till",
		"login:till refuse:till leave:till wait:1m crowd":                         "till",
		"login:till leave:till wait:1m crowd refuse:till wait:1m":                 "",
	} {
		table, now, acknowledged := New(nil), noon, false
		for step := range strings.FieldsSeq(script) {
			verb, arg, _ := strings.Cut(step, ":")
			switch c := (Client{"10.0.0.7", arg}); verb {
			case "login":
				table.LoggedIn(c, Way{}, now)
			case "leave":
				table.Left(c, Way{}, now)
			case "refuse":
				table.Refused(c, now)
			case "handshake":
				table.HandshakeFailed(c.IP, now)
			case "restart":
				table = New(table.Records(now))
			case "ack":
				acknowledged = true
			case "crowd":
				for i := range 2 * maxClients {
					table.LoggedIn(Client{"10.0.0.8", strconv.Itoa(i)}, Way{}, now)
				}
			case "wait":
				d, _ := time.ParseDuration(arg)
				now = now.Add(d)
				table.Expire(now, acknowledged)
			}
		}
		var got []string
		for _, r := range table.LockedOut(now) {
			got = append(got, r.User)
		}
		if n := len(table.Records(now)); !slices.Equal(got, strings.Fields(want)) || n > maxClients {
			t.Errorf("%s: %q of %d clients are locked out, want %q", script, got, n, want)
		}
	}
}

func TestLoginsOfOneDayChangeNoRecord(t *testing.T) {
	table, till, later := New(nil), Client{"10.0.0.7", "till"}, noon.Add(time.Hour)
	table.LoggedIn(till, Way{}, noon)
	before := table.Records(noon)
	table.Left(till, Way{}, later)
	table.LoggedIn(till, Way{}, later)
	if after := table.Records(later); !slices.Equal(before, after) {
		t.Errorf("%v has become %v", before, after)
	}
}
