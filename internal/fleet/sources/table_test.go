package sources

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
)

// rig is a table with a clock, which starts on a Friday at 20:00.
type rig struct {
	*Table
	t     testing.TB
	clock time.Time
}

func newRig(t testing.TB, each plan.ExpectEach, ruleText string) *rig {
	r := &rig{New(plan.Each{}, nil), t, time.Date(2027, 1, 1, 20, 0, 0, 0, time.UTC)}
	r.restart(each, ruleText)
	return r
}

func (r *rig) restart(each plan.ExpectEach, ruleText string) {
	stored := r.Encode()
	parsed, _ := rule.Parse(ruleText)
	r.Table = New(each.Value(), parsed)
	if err := r.Load(stored); err != nil {
		r.t.Fatal(err)
	}
	r.Judge(r.clock, r.clock)
}

var usable, missing = Values{Usable: 1, Alive: true}, Values{Alive: true}

// run lets each subject send once a minute.
func (r *rig) run(minutes int, v Values, subjects ...string) {
	for range minutes {
		r.clock = r.clock.Add(time.Minute)
		for _, s := range subjects {
			r.Add(Message{s, r.clock.UnixNano(), []Reading{{Values: v}}, false})
		}
		r.Judge(r.clock, r.clock)
	}
}

func (r *rig) want(states string) {
	r.t.Helper()
	var got []string
	rows := r.Rows("")
	Sort(rows)
	for _, row := range rows {
		got = append(got, row.Source+" "+row.State)
	}
	if got := strings.Join(got, "|"); got != states {
		r.t.Errorf("got %s, want %s", got, states)
	}
}

func TestSilence(t *testing.T) {
	const each = "10m Mon-Fri 06:00-22:00 tokens=2,9"
	r := newRig(t, each, "")
	r.run(2, usable, "p.a.x", "p.b.x", "c", "c")
	r.run(1, usable, "p.a.y", "p.b.y")
	r.run(9, usable, "p.a")
	r.want("a well|b well|c learning")
	r.run(1, usable, "p.a")
	r.want("b quiet|a well|c learning")

	r.clock = r.clock.Add(time.Hour)
	r.restart(each, "")
	r.run(9, usable)
	r.want("b quiet|a well")
	r.run(1, usable, "p.b")
	r.want("a quiet|b well")

	r.run(37, usable) // until 22:00
	for range 56*60 + 9 {
		r.run(1, usable)
		r.want("a well|b well")
	}
	r.run(1, usable)
	r.want("a quiet|b quiet")
	r.restart("9d tokens=2,9", "")
	r.want("a well|b well")
	r.restart("9d tokens=2", "")
	r.want("")
}

func TestSetClockAndBacklogRaiseNoAlarm(t *testing.T) {
	r := newRig(t, "10m", "")
	r.run(3, usable, "a", "b")
	for _, years := range []int{-20, 21} {
		r.clock = r.clock.AddDate(years, 0, 0)
		r.run(10, usable, "a")
		r.want("a well|b well")
		r.run(1, usable, "a")
		r.want("b quiet|a well")
		r.run(1, usable, "a", "b")
	}
	for i := range 20 {
		r.Judge(r.clock.Add(time.Duration(i)*time.Minute), r.clock)
	}
	r.want("a well|b well")
}

func TestOptionalFieldFailsOnlyWithExpectEach(t *testing.T) {
	const text = "changes fields=v"
	r := newRig(t, "", text)
	r.run(1, missing, "a")
	r.run(5, usable, "a", "b")
	r.restart("", text)
	r.run(60, missing, "a", "b")
	r.want(`b lacks "v"|a omits "v"`)
	r.restart("10m", text)
	r.run(9, missing, "a", "b")
	r.want(`b lacks "v"|a omits "v"`)
	r.run(1, missing, "a", "b")
	r.restart("10m", text)
	r.want(`a lacks "v"|b lacks "v"`)
	r.restart("", "changes fields=w,v")
	r.want(`b lacks "v"|a omits "v"`)
	r.restart("", "changes fields=w")
	r.want("a well|b well")
	r.clock = r.clock.AddDate(0, 0, 30)
	r.run(1, usable, "a")
	r.want("a well")
	r.restart("", text+" by=id")
	r.want("")
}

func TestHistoryOutlastsEditsThatKeepItsMeaning(t *testing.T) {
	for text, want := range map[string]string{
		"every=5m stats=max,increase": `a lacks "value"`,
		"changes every=1h":            `a lacks "value"`,
		"changes":                     "a well",
		"every=1h read=kepware":       "a well",
		"every=1h fields=value":       "a well",
		"":                            "a well",
	} {
		r := newRig(t, "", "every=1h")
		r.run(5, usable, "a")
		r.run(5, missing, "a")
		r.restart("", text)
		r.want(want)
	}
}

func TestBlankFieldBesideUsableOnes(t *testing.T) {
	const each, text = "10m Mon-Fri 06:00-22:00", "changes fields=t,v"
	both, half, off := Values{Usable: 3, Alive: true}, Values{Usable: 1, Blank: 2, Alive: true}, Values{Blank: 3, Alive: true}
	r := newRig(t, "", text)
	r.run(5, both, "a")
	r.run(15, half, "a")
	r.want("a well")
	r.restart(each, text)
	r.run(15, off, "a")
	r.run(10, half, "a")
	r.want("a well")
	r.run(1, half, "a")
	r.restart(each, text)
	r.want(`a lacks "v"`)
	r.run(1, both, "a")
	r.run(1, half, "a")
	r.run(15, half)
	r.want("a quiet")
	r.run(15, half, "a", "b")
	r.want(`a lacks "v"|b well`)
	r.run(45, half, "a", "b") // past 22:00
	r.want("a well|b well")
}

func TestFieldThatASourceNeverHad(t *testing.T) {
	const text = "every=1h fields=v,t"
	const note, alarm = `never had "v", never had "t"`, `lacks "v", lacks "t"`
	for _, c := range []struct {
		each  plan.ExpectEach
		name  string
		sends Values
		want  string
	}{
		{"", "c.data", Values{}, note},
		{"1h", "c.data", Values{}, alarm},
		{"1h", "meters 2", Values{}, alarm},
		{"1h", "meters", Values{}, note},
		{"1h", "a.status", Values{Text: 3}, note},
		{"1h", "status.m1", Values{}, note},
		{"1h", "c.data", Values{Usable: 2, Alive: true}, `never had "v"`},
	} {
		const others = "|a.data well|b.data well|data.m1 well|meters 1 well"
		r, both := newRig(t, c.each, text), Values{Usable: 3, Alive: true}
		r.run(5, both, "a.data", "b.data", "data.m1", "meters 1")
		if r.run(4, c.sends, c.name); r.Summary() != nil {
			t.Errorf("%+v is reported after four messages", c)
		}
		if r.run(1, c.sends, c.name); c.each != "" {
			r.restart(c.each, text)
		}
		r.want(c.name + " " + c.want + others)
		if s := r.Summary(); s.Unusable.Never != (c.want == alarm) || s.Absent.Never == s.Unusable.Never {
			t.Errorf("%+v gives %+v", c, s)
		}
		r.restart(c.each, text+",own")
		if r.run(1, Values{Usable: 4, Alive: true}, c.name); r.Summary().Alarms() != [3]bool{} {
			t.Errorf("%+v fails with a field of its own", c)
		}
	}
}

func TestEachTagCanBeASource(t *testing.T) {
	r := newRig(t, "10m parts=64", "changes read=kepware")
	readings := []Reading{{Tag: []byte("l.p.kwh"), Values: usable}, {Tag: []byte("l.p/fan/rpm"), Values: usable}}
	for i := range 15 {
		if i == 3 {
			readings[0].Values = Values{Blank: 1}
		}
		r.Add(Message{Subject: "g", Time: r.clock.UnixNano(), Readings: readings})
		r.run(1, usable)
	}
	r.want("g l.p.kwh quiet|g l.p/fan/rpm well")
}

func TestRecoveriesOutdateTheAdvice(t *testing.T) {
	quiet := func(names string) *Summary {
		return &Summary{Quiet: Group{Count: len(names), Names: strings.Split(names, "")}}
	}
	for names, want := range map[string]bool{"e": true, "cde": true, "bcde": false, "a": false} {
		if quiet(names).Outdates(quiet("abcde")) != want {
			t.Errorf("%s: want %t", names, want)
		}
	}
}

func TestBounds(t *testing.T) {
	numbered := func(prefix string, n int) (list []string) {
		for i := range n {
			list = append(list, fmt.Sprint(prefix, i))
		}
		return list
	}
	r := newRig(t, "1h", "")
	r.run(1, usable, numbered("once", 2*Max)...)
	r.run(3, usable, "a", "b")
	if len(r.byName) != Max || r.Summary() != nil || r.Forget("once*") != Max-2 {
		t.Errorf("%d sources, %+v", len(r.byName), r.Summary())
	}
	r.want("a well|b well")
	for _, n := range []int{Max + 1, 3 * Max} {
		r.run(4, usable, numbered("m", n)...)
		if s := r.Summary(); s == nil || !s.Full || s.Known != Max {
			t.Errorf("%d sources give %+v", n, s)
		}
		r.Forget("*")
	}
	r.run(3, usable, numbered(strings.Repeat("ä", 5000), 7)...)
	r.run(60, usable)
	if q := r.Summary().Quiet; q.Count != 7 || len(q.Names) != maxNames || len(q.Names[0]) > shortName || len(r.Encode()) > 7*300 || r.Forget(q.Names[0]) != 7 {
		t.Errorf("long names give %+v", q)
	}
}

func TestPatterns(t *testing.T) {
	for pattern, want := range map[string]bool{"a.b c": true, "*": true, "a*": true, "*c": true, "a**b*c": true, "": false, "a.b": false, "*b": false, "a.b c*c": false, "a.? c": false} {
		if matches(pattern, "a.b c") != want {
			t.Errorf("%q: want %t", pattern, want)
		}
	}
}

func TestKnownSourceCostsNoAllocation(t *testing.T) {
	r := newRig(t, "1h tokens=1,2", "changes")
	m := Message{"a.b.c", 1, []Reading{{Key: []byte("k"), Values: usable}}, false}
	if n := testing.AllocsPerRun(10, func() { r.Add(m) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func FuzzLoad(f *testing.F) {
	r := newRig(f, "1h", "changes")
	r.run(5, usable, "a", "b")
	stored := r.Encode()
	f.Add(stored)
	f.Add(stored[:len(stored)-1])
	f.Fuzz(func(t *testing.T, stored []byte) {
		r := newRig(t, "1h", "changes")
		if r.Load(stored) != nil {
			r.want("")
		}
		r.run(1, missing, "a")
		r.Summary()
		r.restart("1h", "changes")
	})
}
