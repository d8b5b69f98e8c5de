package fleet

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

func TestCurve(t *testing.T) {
	at := time.Date(2026, 3, 10, 12, 1, 0, 0, time.UTC)
	show := func(c *Curve) string {
		b, err := json.Marshal(c.Values())
		if err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(string(b), ",") + 1; n != Slots {
			t.Errorf("%d values, want %d", n, Slots)
		}
		return strings.TrimLeft(strings.Trim(string(b), "[]"), "nul,")
	}
	var c Curve
	ended := 0
	note := func(after time.Duration, v int64) {
		at = at.Add(after)
		if c.Note(at, v) {
			ended++
		}
	}
	note(0, 1)
	note(time.Minute, 2) // of several values in one half hour, the last is kept
	note(Step, 0)
	note(time.Minute, 3)
	note(3*Step, Unknown)
	note(time.Minute, 7)
	if got := show(&c); got != "2,3,null,null,7" || ended != 2 {
		t.Errorf("%s, %d ended", got, ended)
	}
	note(Step, 8)
	if c.Last() != 7 {
		t.Errorf("before %d there was %d", 8, c.Last())
	}
	again := CurveOf(at, c.Values())
	if got := show(&again); got != "2,3,null,null,7,8" {
		t.Errorf("kept and read: %s", got)
	}
	for range Slots {
		note(Step, 5)
	}
	if got := show(&c); got != strings.Repeat("5,", Slots-1)+"5" {
		t.Errorf("a day later: %s", got)
	}
	note(-Step, 9)
	if got := show(&c); got != strings.Repeat("5,", Slots-2)+"9" {
		t.Errorf("after the clock was set back a little: %s", got)
	}
	note(-time.Hour*48, 1)
	if got := show(&c); got != "1" {
		t.Errorf("after the clock was set: %s", got)
	}
}
