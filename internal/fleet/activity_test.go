package fleet

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
)

func TestExpect(t *testing.T) {
	noon := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	hour := plan.Expect{Within: time.Hour}
	during := func(hours plan.Schedule) plan.Expect { return plan.Expect{Within: time.Hour, Hours: hours} }
	old, fresh := Activity{LastMessage: noon.Add(-20 * time.Hour)}, Activity{LastMessage: noon.Add(-time.Minute)}
	for name, c := range map[string]struct {
		sales  Activity
		to     string
		expect plan.Expect
		zone   int
		want   State
	}{
		"no expectation":      {sales: old, want: InStep},
		"fresh":               {fresh, "SALES", hour, 0, InStep},
		"quiet":               {old, "SALES", hour, 0, Check},
		"never":               {Activity{Began: old.LastMessage}, "SALES", hour, 0, Check},
		"just begun":          {Activity{Began: fresh.LastMessage}, "SALES", hour, 0, InStep},
		"an older edge":       {Activity{}, "SALES", hour, 0, Check},
		"from its file":       {sales: Activity{LastMessage: old.LastMessage, Expect: hour}, want: Check},
		"another export runs": {old, "", hour, 0, InStep},
		"open":                {old, "SALES", during("08:00-20:00"), 0, Check},
		"just opened":         {old, "SALES", during("11:30-20:00"), 0, InStep},
		"closed there":        {old, "SALES", during("08:00-20:00"), 9 * 3600, InStep},
		"at night":            {old, "SALES", during("22:00-06:00"), -11 * 3600, Check},
	} {
		r := Report{Time: noon, Edges: []Edge{{
			Online: true, Connected: noon.Add(-2 * time.Hour), Expect: map[string]plan.Expect{c.to: c.expect},
			Exports: []Export{{To: "SALES", Activity: c.sales}, {To: "LOGS", Activity: fresh}},
			Zone:    c.zone,
		}}}
		r.Judge()
		if e := r.Edges[0]; e.State != c.want || e.Act != (c.want == Check) {
			t.Errorf("%s: %+v, want %s", name, e.Verdict, c.want)
		}
	}
}

func TestNewExportEndsNoAlarm(t *testing.T) {
	now := time.Now()
	r := Report{Time: now, Edges: []Edge{{
		Online: true, Connected: now, Expect: map[string]plan.Expect{"": {Within: time.Hour}},
		Exports: []Export{{To: "SALES", Began: now.Add(-2 * time.Hour)}, {To: "LOGS", Began: now}},
	}}}
	r.Judge()
	if e := r.Edges[0]; e.State != Check {
		t.Errorf("%+v", e.Verdict)
	}
}

func TestSharedCauses(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		edge func(i int) Edge
		want string
	}{
		"silent together":  {func(int) Edge { return Edge{Seen: now.Add(-time.Hour)} }, "5 edges fell silent together"},
		"silent in turn":   {func(i int) Edge { return Edge{Seen: now.Add(-time.Duration(i) * time.Hour)} }, ""},
		"others are there": {func(i int) Edge { return Edge{Seen: now, Online: i < 2} }, ""},
		"one site":         {func(i int) Edge { return Edge{Name: fmt.Sprint("York / ", i), Seen: now} }, ""},
		"one stream": {func(int) Edge {
			return Edge{Online: true, Exports: []Export{{To: "S", Error: "it is full"}}}
		}, "exports to the hub's stream S. Each edge says: it is full. This affects 5"},
		"one import": {func(int) Edge { return Edge{Online: true, Imports: []Import{{Stream: "S", Error: "it is missing"}}} }, "imports of the hub's stream S. Each edge says: it is missing. This affects 5"},
		"own errors": {func(i int) Edge {
			return Edge{Online: true, Exports: []Export{{To: "S", Error: fmt.Sprint(i)}}}
		}, ""},
		"the clock": {func(int) Edge { return Edge{Online: true, Clock: time.Hour} }, "at the hub: its clock is 1 h slow"},
	} {
		r := Report{Time: now}
		for i := range 5 {
			r.Edges = append(r.Edges, c.edge(i))
		}
		r.Judge()
		r.Judge() // a report is judged again on its way
		if len(r.Advice) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(r.Advice), c.want) || r.Edges[0].Shared != (c.want != "") {
			t.Errorf("%s: %q, %+v", name, r.Advice, r.Edges[0].Verdict)
		}
	}
}

func TestQuietWithoutReports(t *testing.T) {
	noon := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	paused := func(ago, slack time.Duration) []Export {
		return []Export{{To: "S", Paused: "by night", Waiting: 1, Slack: slack, LastMessage: noon.Add(-ago)}}
	}
	for name, c := range map[string]struct {
		edge  Edge
		quiet bool
	}{
		"paused":                  {Edge{Exports: paused(2*time.Hour, time.Minute)}, true},
		"paused, within slack":    {Edge{Exports: paused(65*time.Minute, 10*time.Minute)}, false},
		"paused at an older edge": {Edge{Exports: paused(2*time.Hour, 0)}, false},
		"live messages":           {Edge{LiveQuiet: noon.Add(-time.Minute)}, false},
		"no live messages":        {Edge{Connected: noon, LiveQuiet: noon.Add(-2 * time.Hour)}, true},
		"an older edge restarts":  {Edge{Exports: []Export{{To: "S", Watched: noon.Add(-2 * time.Hour)}}, Connected: noon}, true},
	} {
		if c.edge.Connected.IsZero() {
			c.edge.Connected = noon.Add(-3 * time.Hour)
		}
		c.edge.Expect = map[string]plan.Expect{"": {Within: time.Hour}}
		if got := (&Report{Time: noon}).quietAdvice(&c.edge); (got != "") != c.quiet {
			t.Errorf("%s: %q", name, got)
		}
	}
}
