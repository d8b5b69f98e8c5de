package report

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/sync/frame"
)

func TestWhenConditionsAreReported(t *testing.T) {
	start := time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	missed := func(n uint64) health.List { return health.List{health.CopyMissed.Plain().Occurred(n, start)} }
	failing := health.List{health.CopyFailing.Plain()}
	var l lookout
	for _, step := range []struct {
		what        string
		at          int // seconds
		list        health.List
		exact, want bool
	}{
		{"the first list", 0, nil, false, true},
		{"an event", 5, missed(1), false, true},
		{"its growth", 10, missed(2), false, false},
		{"five minutes later", 305, missed(2), false, true},
		{"beside other counts", 310, missed(3), true, true},
		{"no change", 1000, missed(3), true, false},
		{"its acknowledgement", 1005, missed(3).Acks().Apply(missed(3)), false, true},
		{"its return", 1010, missed(4), false, true},
		{"its end", 1015, nil, false, true},
		{"a state that may pass", 1020, failing, false, false},
		{"one that has not", 1080, failing, false, true},
	} {
		l.see(start.Add(time.Duration(step.at)*time.Second), step.list)
		if got := l.due(step.exact, false); got != step.want {
			t.Errorf("%s: reported: %v", step.what, got)
		}
	}
}

func TestLongListFitsAndCountsTheRest(t *testing.T) {
	c := health.StreamDamaged.New("private").Of(health.Object{Name: "private"}).Occurred(1<<63, time.Now())
	c.Detail, c.AtLeast = strings.Repeat("<", 1000), true
	var l lookout
	l.see(time.Now(), slices.Repeat(health.List{c}, 100))
	var got document
	text := l.latest.encode()
	if err := json.Unmarshal(text, &got); err != nil || len(text) > frame.MaxReport || bytes.Contains(text, []byte("private")) {
		t.Fatalf("%v: %s", err, text)
	}
	list := acceptConditions(got.Conditions, false).Conditions
	if rest := list[len(list)-1]; len(list) != maxConditions || rest.Count != 69 || !rest.Fails() {
		t.Errorf("%d conditions, and the last is %+v", len(list), rest)
	}
}

func TestForeignConditionsAreSafe(t *testing.T) {
	list := acceptConditions([]condition{
		{Code: "from_a_later_version", Severity: health.Severe, Last: 1},
		{Code: "a\x1b[2Jb", Severity: "<b>", Last: 1 << 62, Detail: "\x1b[2J"},
	}, false).Conditions
	if c := list[0]; c.Code != "from_a_later_version" || c.Severity != health.Severe || !c.IsEvent() {
		t.Errorf("%+v", c)
	}
	if c := list[1]; c.Code != health.Other || c.Severity != health.Warning || !c.Last.IsZero() || c.Detail != "?[2J" {
		t.Errorf("%+v", c)
	}
}

func TestAdviceNamesTheProgramAtTheEdge(t *testing.T) {
	for site, program := range map[bool]string{false: "edge", true: "hub"} {
		for _, k := range health.Kinds() {
			text := acceptConditions([]condition{{Code: k.Code}}, site).Conditions[0].Text
			ofAnEdge := strings.Contains(text, "`edge status`") || strings.Contains(text, "`edge plan`")
			if site && ofAnEdge || strings.Contains(text, "`status`") || strings.Contains(text, "{edge}") || strings.Contains(text, "{status}") {
				t.Errorf("%s at a %s: %s", k.Code, program, text)
			}
		}
	}
}
