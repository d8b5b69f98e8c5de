package hours

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

var london, _ = time.LoadLocation("Europe/London")

func calendar(t testing.TB, rules ...string) *Calendar {
	t.Helper()
	c, err := Entry{Zone: "Europe/London", Open: rules}.Calendar()
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// at reads a local time of 2027, such as "03-01 08:00". That day is a Monday.
func at(text string) time.Time {
	t, err := time.ParseInLocation("2006-01-02 15:04", "2027-"+text, london)
	if err != nil {
		panic(err)
	}
	return t
}

func TestNextOpening(t *testing.T) {
	for _, c := range []struct{ rules, from, want string }{
		{"24/7", "03-07 03:00", "03-07 03:00"},
		{"Mo-Fr 08:00-13:00,14:00-20:00; Sa 09:00-17:00", "03-01 13:00", "03-01 14:00"},
		{"Mo-Fr 14:00-20:00, 8:00-13:00; Sa 09:00-17:00;", "03-06 17:00", "03-08 08:00"},
		{"mon–fri 08:00-20:00 open", "03-01 19:59", "03-01 19:59"},
		{"Fr-Mo,We", "03-02 12:00", "03-03 00:00"},
		{"08:00-20:00; Tu closed", "03-01 20:00", "03-03 08:00"},
		{"Mo-Sa 08:00-20:00; We 10:00-12:00", "03-03 12:00", "03-04 08:00"},
		{"Dec 25 off; 08:00-20:00", "12-25 00:00", "12-25 08:00"},
		{"08:00-20:00; Dec 25-26 off", "12-24 20:00", "12-27 08:00"},
		{"08:00-20:00; Dec 24-Jan 02 off", "01-01 00:00", "01-03 08:00"},
		{"08:00-20:00; 2026 Dec 24-Jan 02 off", "01-01 00:00", "01-03 08:00"},
		{"08:00-20:00; 2027 Mar 26,2027 Mar 27-29 off; 2028 Mar 30 off", "03-25 21:00", "03-30 08:00"},
		{"Jul-Aug: Sa,Su 10:00-16:00", "03-01 00:00", "07-03 10:00"},
		{"24/7; Feb off; Feb 29 10:00-11:00", "02-01 00:00", "03-01 00:00"},
		{"Fr 22:00-02:00; Sa off", "03-06 01:59", "03-06 01:59"},
		{"Fr 22:00-26:00", "03-06 02:00", "03-12 22:00"},
		{"Fr 18:00-00:00", "03-05 23:59", "03-05 23:59"},
		{"Mo-Sa 08:00-20:00", "03-27 20:00", "03-29 08:00"}, // summer time begins
		{"Mo-Sa 08:00-20:00", "10-30 20:00", "11-01 08:00"}, // and ends
		{"2026 Jan 01", "03-01 00:00", "12-31 00:00"},       // the limit
	} {
		if got := calendar(t, c.rules).ShutUntil(at(c.from), at("12-31 00:00")); !got.Equal(at(c.want)) {
			t.Errorf("%q from %s: %v, want %s", c.rules, c.from, got, c.want)
		}
	}
}

func TestOpenSince(t *testing.T) {
	for rules, want := range map[string]string{
		"08:00-13:00,14:00-20:00": "03-03 14:00",
		"08:00-14:00,14:00-20:00": "03-03 08:00",
		"Mo-Fr":                   "03-01 00:00",
		"Tu 22:00-16:00":          "03-02 22:00",
	} {
		if got := calendar(t, rules).OpenSince(at("03-03 15:00")); !got.Equal(at(want)) {
			t.Errorf("%q: %v, want %s", rules, got, want)
		}
	}
}

func TestRestBegins(t *testing.T) {
	c := calendar(t, "08:00-12:00,12:00-17:00")
	for _, x := range []struct {
		answered, ended string
		clean           bool
		want            string
	}{
		{"17:00", "17:01", false, "17:01"},
		{"16:45", "16:55", false, ""},
		{"16:45", "17:01", false, ""},
		{"07:45", "08:00", false, ""},
		{"16:30", "16:30", true, "17:00"},
		{"16:29", "16:29", true, ""},
		{"11:45", "11:45", true, ""},
		{"07:45", "07:45", true, "07:45"},
	} {
		got, rests := c.ClosedFrom(Departure{Answered: at("03-01 " + x.answered), Ended: at("03-01 " + x.ended), Clean: x.clean})
		if rests != (x.want != "") || rests && !got.Equal(at("03-01 "+x.want)) {
			t.Errorf("%+v: %v, %v", x, got, rests)
		}
	}
}

func TestErrorsNameTheForm(t *testing.T) {
	for rules, want := range map[string]string{
		"Mo-Fr 08:00-20:00; PH off":          "public holidays (PH)",
		"Su,SH off":                          "school holidays",
		"easter -2 days off":                 "easter",
		"week 01-10 Mo":                      "weeks",
		"sunrise-sunset":                     "variable times",
		"Su[1] 10:00-12:00":                  "numbered weekdays",
		"Fr 18:00+":                          "open ends",
		"10:00-16:00/90":                     "repeats",
		"Mo || Tu":                           "fallback",
		`Mo "by appointment"`:                "comments",
		"Mo unknown":                         "unknown is not supported",
		"Mo 08:00-12:00, Tu 09:00-12:00":     "additional rules",
		"We 12:00-14:00 off":                 `"off" after times`,
		"Mo 08:00":                           "without an end",
		"2027 Mo-Fr":                         "year without a month",
		"2027 Mar 26,Mar 29":                 "give each date its year",
		"Dec 24,31":                          "lacks its month",
		"Dec 24-02":                          "name both months",
		"Dec 24-2028 Jan 02":                 "first year",
		"2028 Jan 01-2027 Jan 01":            "ends before it begins",
		"2027 Feb 29":                        "February has no day 29",
		"Mar 0":                              "March has no day 0",
		"Mo 08:60-12:00":                     "08:60 is out of range",
		"Mo 24:00-26:00":                     "24:00 is out of range",
		"Mo 08:00-08:00":                     "begins when it ends",
		"Mo 8-20":                            `"8" is unknown`,
		"Montag":                             `"Montag" is unknown`,
		"Mo 08:00-12:00, Mo 14:00-18:00":     "all its hours in one rule",
		"2027-02-30 off":                     "February has no day 30",
		"Mo Dec 24":                          `"Dec" is unknown or out of place`,
		"Mo-":                                "ends too early",
		" ; ":                                "no rule",
		"Dec 25 off":                         "never opens",
		strings.Repeat("Mo;", maxRules+1):    "more than 500 rules",
		strings.Repeat(" ", maxText) + "Mo ": "bytes",
	} {
		if _, err := (Entry{Zone: "UTC", Open: []string{rules}}).Calendar(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.40q: %v, want %s", rules, err, want)
		}
	}
	for _, zone := range []string{"", "Local", "local", "London", "../etc/passwd"} {
		if _, err := ParseZone(zone); err == nil {
			t.Errorf("%q is a zone", zone)
		}
	}
}

func TestRespell(t *testing.T) {
	for typed, want := range map[string]string{
		"Monday-Friday 09:00-17:00":     "Mo-Fr 09:00-17:00",
		"Mon-Fri: 09:00-17:00":          "Mon-Fri 09:00-17:00",
		"tues,THURS:9:00-17:00":         "Tu,Th 9:00-17:00",
		"2027-12-24-2028-01-02: off":    "2027 Dec 24-2028 Jan 02: off",
		"December 25,Sept 01 closed":    "Dec 25,Sep 01 closed",
		"Jul-Aug : sat–Su  10:00-16:00": "Jul-Aug : sat–Su  10:00-16:00",
		"24/7 open; 2027 Mar 26-29 off": "24/7 open; 2027 Mar 26-29 off",
	} {
		if got, err := Respell(typed), Check(typed); got != want || err != nil {
			t.Errorf("%q: %q, %v; want %q", typed, got, err, want)
		}
	}
}

func TestHiddenRules(t *testing.T) {
	for rules, want := range map[string]string{
		"Mo-Su 08:00-13:00; Mo-Su 15:00-18:00":        "Mo-Su 08:00-13:00",
		"Mo-Fr 08:00-12:00; 14:00-18:00":              "Mo-Fr 08:00-12:00",
		"Sa,Su 08:00-12:00; Sa 09:00-12:00; Su off":   "Sa,Su 08:00-12:00",
		"Mo; Oct-Mar 09:00-12:00; Apr-Sep off":        "Mo",
		"Dec 25 off; 2027 Mar 29 off; Mo-Sa":          "Dec 25 off|2027 Mar 29 off",
		"2027 Dec 24 09:00-12:00; Mo-Fr":              "2027 Dec 24 09:00-12:00", // a Friday
		"24/7; Dec 24 09:00-12:00; Dec 24-Jan 02 off": "Dec 24 09:00-12:00",

		"Mo-Sa 08:00-20:00; We 08:00-12:00; Su off":    "",
		"Mo-Sa; 2027 Dec 26 off":                       "", // a Sunday
		"Mo-Sa; Dec 24-26 off; Dec 24 09:00-12:00":     "",
		"Feb 29 09:00-12:00; Tu-Su":                    "",
		"Dec 24 09:00-12:00; 2027 Dec 24 off":          "",
		"2027 Jan-2040 Dec; 2027 Jan-Dec,2040 Jan-Dec": "",
		"2027 Feb 01-Feb 02; Tu-Su":                    "",
	} {
		var got []string
		for _, h := range calendar(t, rules).HiddenRules() {
			got = append(got, h.Rule)
		}
		if strings.Join(got, "|") != want {
			t.Errorf("%q: %q, want %q", rules, got, want)
		}
	}
}

func TestUnsortedRules(t *testing.T) {
	got := calendar(t, "Mo 9:00-12:30,1:30-5:30; Tu 09:00-12:30,13:30-17:30; We 11:00-14:00,18:00-01:00").UnsortedRules()
	if len(got) != 1 || !strings.HasPrefix(got[0], "Mo ") {
		t.Errorf("got %q, want Monday's rule", got)
	}
}

func TestDescribe(t *testing.T) {
	c := calendar(t, "May 03 off; Mo-Fr 08:00-13:00,14:00-20:00; Sa 9:00-5:00", "Jul-Aug Su 10:00-16:00; Dec 25; Dec 31-Jan 01 off; 2020 Jan 06 off; 2029 Apr 02 off")
	want := []string{
		"Europe/London is UTC+00:00, from 2027-03-28 UTC+01:00, from 2027-10-31 UTC+00:00",
		"Mon-Fri: open 08:00-13:00, 14:00-20:00",
		"Sat: open 09:00 to 05:00 of the next day",
		"Sun: shut",
		`2027-05-03 (Mon): open 08:00-13:00, 14:00-20:00, because "Mo-Fr 08:00-13:00,14:00-20:00" replaces "May 03 off"`,
		"2027-07-04 to 2027-08-29 (Sun): open 10:00-16:00",
		"2027-12-25 (Sat): open all day",
		"2027-12-31 to 2028-01-01 (Fri-Sat): shut",
		"2029-04-02 (Mon): shut",
	}
	if got := c.Describe(at("03-01 12:00")); !slices.Equal(got, want) {
		t.Errorf("got\n%s", strings.Join(got, "\n"))
	}
	for zone, want := range map[string]string{
		"EST":              "EST is UTC-05:00 all year, without summer time",
		"Etc/GMT+1":        "Etc/GMT+1 is UTC-01:00 all year, without summer time",
		"australia/sydney": "Australia/Sydney is UTC+11:00, from 2041-04-07 UTC+10:00, from 2041-10-06 UTC+11:00",
	} {
		c, err := Entry{Zone: zone, Open: []string{"24/7"}}.Calendar()
		if err != nil {
			t.Fatal(err)
		}
		if got := c.Describe(time.Date(2040, 12, 1, 0, 0, 0, 0, time.UTC))[0]; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestSkippedTimesMeanTheJump(t *testing.T) {
	for _, x := range []struct{ zone, until, since, jump string }{
		{"America/New_York", "18:00-02:00", "02:30-12:00", "2027-03-14 07:00"},
		{"America/Santiago", "18:00-24:00", "00:00-12:00", "2027-09-05 04:00"},
		{"Europe/London", "18:00-01:30", "01:30-12:00", "2027-03-28 01:00"},
	} {
		jump, _ := time.Parse("2006-01-02 15:04", x.jump)
		for rules, opens := range map[string]bool{x.until: false, x.since: true} {
			c, err := Entry{Zone: x.zone, Open: []string{rules}}.Calendar()
			if err != nil {
				t.Fatal(err)
			}
			if before, after := c.Shut(jump.Add(-time.Second)), c.Shut(jump); before != opens || after == opens {
				t.Errorf("%s in %s: shut before the jump %v, and after it %v", rules, x.zone, before, after)
			}
		}
	}
}

// FuzzCalendar checks that a shop is shut up to its next opening, and open then.
func FuzzCalendar(f *testing.F) {
	f.Add("Mo-Fr 08:00-13:00,14:00-20:00; Dec 24-Jan 02 off; 2027 Mar 28 01:30-02:10", uint32(123_000))
	f.Fuzz(func(t *testing.T, rules string, minutes uint32) {
		c, err := Entry{Zone: "Europe/London", Open: []string{rules}}.Calendar()
		if err != nil {
			return
		}
		from := at("01-01 00:00").Add(time.Duration(minutes%600_000) * time.Minute)
		limit := from.Add(9 * oneDay)
		opens := c.ShutUntil(from, limit)
		if opens.Before(from) || opens.Before(limit) && c.Shut(opens) || opens.After(from) && !c.Shut(opens.Add(-time.Second)) {
			t.Fatalf("from %v it opens at %v", from, opens)
		}
	})
}
