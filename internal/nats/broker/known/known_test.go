package known

import (
	"encoding/json"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

var noon = time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)

// player runs the steps of a script on a table. All clients have one address.
type player struct {
	table        *Table
	now          time.Time
	acknowledged bool
}

// play runs steps such as "login:till", "refuse:till/old" with a password, and "9*hangup,wait:5s" with repeats.
func play(script string) *player {
	p := &player{table: New(nil), now: noon}
	for group := range strings.FieldsSeq(script) {
		repeats := 1
		if count, steps, ok := strings.Cut(group, "*"); ok {
			repeats, _ = strconv.Atoi(count)
			group = steps
		}
		for range repeats {
			for step := range strings.SplitSeq(group, ",") {
				p.step(step)
			}
		}
	}
	return p
}

func (p *player) step(step string) {
	verb, arg, _ := strings.Cut(step, ":")
	user, password, _ := strings.Cut(arg, "/")
	c, with := Client{"10.0.0.7", user}, Credentials(crc32.ChecksumIEEE([]byte(password)))
	switch verb {
	case "login":
		p.table.LoggedIn(c, Way{}, with, p.now)
	case "leave":
		p.table.Left(c, Way{}, p.now)
	case "sell":
		p.step("login:" + arg)
		p.step("leave:" + arg)
	case "expel":
		p.table.Expelled(c, Way{}, p.now)
	case "refuse":
		p.table.Refused(c, with, p.now)
	case "handshake":
		p.table.HandshakeFailed(c.IP, p.now)
	case "hangup":
		p.table.HungUp(c.IP, p.now)
	case "reload":
		p.table.Reloaded()
	case "restart":
		p.table = New(p.table.Records(p.now))
	case "forget":
		p.table.Forget(c.IP)
	case "inherit":
		p.table.Inherit([]Record{{Client: c, Seen: p.now}})
	case "ack":
		p.acknowledged = true
	case "crowd":
		for i := range 2 * maxClients {
			p.table.LoggedIn(Client{"10.0.0.8", strconv.Itoa(i)}, Way{}, with, p.now)
			p.table.HungUp(strconv.Itoa(i), p.now)
		}
	case "wait":
		d, _ := time.ParseDuration(arg)
		p.now = p.now.Add(d)
		p.table.Expire(p.now, func(Record) bool { return p.acknowledged })
	default:
		panic("unknown step " + step)
	}
}

// wantLockedOut checks the users that are locked out after each script.
func wantLockedOut(t *testing.T, scripts map[string]string) {
	t.Helper()
	for script, want := range scripts {
		p := play(script)
		var got []string
		for _, r := range p.table.LockedOut(p.now) {
			got = append(got, r.User)
		}
		n := max(len(p.table.Records(p.now)), len(p.table.hangUps))
		if !slices.Equal(got, strings.Fields(want)) || n > maxClients {
			t.Errorf("%s: %q of %d clients are locked out, want %q", script, got, n, want)
		}
	}
}

func TestLockedOut(t *testing.T) {
	wantLockedOut(t, map[string]string{
		"login:till expel:till wait:29s":                            "",
		"login:till expel:till wait:29s refuse:till wait:1s":        "till",
		"login:till expel:till wait:1h login:till":                  "",
		"login:till expel:till login:scale wait:1h":                 "till",
		"login:till refuse:stranger refuse: wait:1h":                "",
		"login: leave: login:till refuse: wait:1h":                  "",
		"login: expel: login:till wait:1h":                          "",
		"login:till expel:till restart wait:-1h":                    "till",
		"sell:till restart wait:192h refuse:till wait:1m":           "till",
		"sell:till wait:217h refuse:till wait:1m":                   "",
		"login:till wait:999h restart wait:1h refuse:till wait:1m":  "till",
		"login:till expel:till wait:999h":                           "till",
		"login:till expel:till ack wait:999h":                       "",
		"login:till expel:till ack wait:150h refuse:till wait:150h": "till",
		"login:till expel:till wait:1m crowd":                       "till",
		"sell:till wait:1m crowd refuse:till wait:1m":               "",
		"login:till expel:till wait:1m forget":                      "",
		"login:till forget expel:till wait:1m":                      "till",
		"inherit:till refuse:till wait:1m":                          "till",
		"login:till inherit:till refuse:till wait:1m":               "",
	})
}

func TestProgramsThatShareAnAddress(t *testing.T) {
	const neighbours = "sell:till/new 9*refuse:till/old,wait:5s,sell:till/new "
	wantLockedOut(t, map[string]string{
		neighbours:                              "till",
		neighbours + "20*wait:5s,sell:till/new": "",
		neighbours + "sell:till/old":            "",
		neighbours + "wait:1h refuse:till/old sell:till/new wait:1m":    "",
		"login:till/new 9*refuse:till/old,wait:5s":                      "till",
		"login:till/new 9*refuse:till/old,refuse:till/older,wait:5s":    "till",
		"login:till/new 3*refuse:till/old,wait:24h":                     "till",
		"sell:till/new 4*refuse:till/old,wait:5s,sell:till/new,wait:1h": "till",

		"sell:till/old 99*refuse:till/old,wait:2s login:till/new":                                 "",
		"sell:till/old 99*refuse:till/old,wait:2s login:till/new wait:1m refuse:till/old wait:1m": "",
		"login:till refuse:till/typo wait:1m":                                                     "",
		"login:till refuse:till/typo leave:till wait:1m":                                          "",
		"login:till 9*refuse:till/typo wait:1h leave:till wait:1m":                                "",
		"login:till refuse:till/a wait:1m refuse:till/b wait:1m refuse:till/c wait:1m":            "",
		"login:till 2*refuse:till/typo wait:4m leave:till wait:1m":                                "till", // its connection was dead
	})
}

func TestFailedHandshakes(t *testing.T) {
	const hangsUp = " 9*hangup,wait:5s "
	wantLockedOut(t, map[string]string{
		"login:till 9*handshake,wait:5s":                        "",
		"sell:admin wait:1s sell:till reload handshake wait:1m": "till",
		"sell:till restart handshake wait:1m":                   "till",
		"sell:till 9*handshake wait:1h":                         "",
		"sell:till 9*handshake,wait:5s":                         "till",
		"sell:till 99*handshake,wait:5s,sell:till":              "",

		"sell:till" + hangsUp:                                    "till",
		"sell:till restart" + hangsUp:                            "till",
		"sell:till" + hangsUp + "login:till":                     "",
		"sell:till" + hangsUp + "reload sell:till" + hangsUp:     "till",
		"sell:till 9*hangup wait:1h":                             "",
		"sell:till 9*hangup,wait:1h":                             "",
		"login:till" + hangsUp + "leave:till restart" + hangsUp:  "",
		hangsUp + "sell:admin" + hangsUp:                         "",
		"login:till" + hangsUp + "wait:26h leave:till" + hangsUp: "till",
	})
}

func TestRecordOfVersion07(t *testing.T) {
	var records []Record
	const stored = `[{"ip":"10.0.0.7","user":"till","password_name":"jan","type":"STANDARD","seen":"2026-03-02T00:00:00Z"}]`
	if err := json.Unmarshal([]byte(stored), &records); err != nil {
		t.Fatal(err)
	}
	p := &player{table: New(records), now: noon}
	for range 9 { // it does not say whether the address checks the port
		p.step("hangup")
		p.step("wait:5s")
	}
	if again, _ := json.Marshal(p.table.Records(p.now)); string(again) != stored {
		t.Errorf("the records have become %s", again)
	}
}

func TestLoginsOfOneDayChangeNoRecord(t *testing.T) {
	table, till, later := New(nil), Client{"10.0.0.7", "till"}, noon.Add(time.Hour)
	table.LoggedIn(till, Way{}, 0, noon)
	before := table.Records(noon)
	table.Left(till, Way{}, later)
	table.LoggedIn(till, Way{}, 0, later)
	if after := table.Records(later); !slices.Equal(before, after) {
		t.Errorf("%v has become %v", before, after)
	}
}

func TestEachPortOfAClientIsKnown(t *testing.T) {
	named, nameless := Client{"10.0.0.7", "till"}, Client{IP: "10.0.0.7"}
	nats, mqtt, plain := Way{Type: "STANDARD"}, Way{Type: "MQTT"}, Way{Type: "MQTT", Plain: true}
	visit := func(table *Table, c Client, w Way, at time.Time) {
		table.LoggedIn(c, w, 0, at)
		table.Left(c, w, at)
	}
	for _, first := range []Client{named, nameless} {
		for _, ports := range [][2]Way{{mqtt, nats}, {plain, mqtt}} {
			lost, kept := ports[0], ports[1]
			table := New(nil)
			visit(table, first, lost, noon)
			visit(table, named, kept, noon)
			for days := range 11 {
				now := noon.Add(time.Duration(days) * day)
				table = New(table.Records(now))
				visit(table, named, kept, now)
				table.Expire(now, func(Record) bool { return false })
				absent := table.Absent(func(Client, Way) bool { return true })
				if want := days <= 8; (len(absent) == 1) != want {
					t.Errorf("%v at %v, after %d days: the absent clients are %v", first, lost, days, absent)
				}
			}
		}
	}
}
