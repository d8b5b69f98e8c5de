package main

import (
	"strings"
	"testing"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
	"petiole/node"
)

// countedView returns the answer for two days in London, of which the first has 25 hours.
func countedView(t *testing.T) (*periodView, *sink.Count) {
	within, zone, err := rangeFlags{from: "2026-10-25", to: "2026-10-27", zone: "Europe/London"}.resolve(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))
	if err != nil {
		t.Fatal(err)
	}
	complete := []completeness.Period{{State: completeness.Complete}}
	b := completeness.Block{Stream: "SALES", Sink: "SALES", Table: "sales", Label: "table sales", Shops: []completeness.Shop{{Edge: "=ely", Periods: complete}, {Edge: "hull", Periods: complete}}}
	c := &sink.Count{Done: true, Compared: true, Tallies: []sink.RowTally{
		{Edge: "=ely", Since: within.Since, Messages: 1790, Rows: 1786, Duplicates: 1, Missing: 3, NoData: 2},
		{Edge: "hull", Since: within.Since.Add(25 * time.Hour), Messages: 12, Rows: 12, Refilled: 12},
	}}
	return &periodView{Report: &completeness.Report{Interval: within, Blocks: []completeness.Block{b}}, zone: zone, byDay: true, counts: counts{idOf(&b): {Count: c}}}, c
}

func TestCountAsCSV(t *testing.T) {
	const want = `name,edge,since,until,messages,rows,duplicates,missing,no_data,state,reason,acknowledged,lost,deleted,corrected,erased,doubled,extra
sales,'=ely,2026-10-25T00:00:00+01:00,2026-10-26T00:00:00Z,1790,1786,1,3,2,complete,,1790,0,,,,,0
sales,'=ely,2026-10-26T00:00:00Z,2026-10-27T00:00:00Z,0,0,0,0,0,complete,,0,0,,,,,0
sales,hull,2026-10-25T00:00:00+01:00,2026-10-26T00:00:00Z,0,0,0,0,0,complete,,0,0,,,,,0
sales,hull,2026-10-26T00:00:00Z,2026-10-27T00:00:00Z,12,12,0,0,0,complete,,12,0,,,,,0
`
	v, c := countedView(t)
	var out strings.Builder
	if err := v.writeCountCSV(&out); err != nil || out.String() != want {
		t.Fatalf("%v\n%s", err, &out)
	}
	out.Reset()
	c.Compared = false
	if err := v.writeCountCSV(&out); err != nil || !strings.HasSuffix(out.String(), "Z,12,,,,,complete,,12,0,,,,,\n") {
		t.Fatalf("%v\n%s", err, &out)
	}
}

func TestCountDecidesTheExitCode(t *testing.T) {
	for want, c := range map[string]struct {
		change func(*sink.Count)
		code   int
	}{
		"counted 1,802 messages: 1,798 rows, 12 of them written again, 1 duplicate, 3 missing (3 signed for)\ntotals omit 2 rows without `data`": {func(*sink.Count) {}, 0},
		"cannot see 1 message that stream SALES has removed": {func(c *sink.Count) { c.Holes = 1 }, 0},
		"no period shows 3 missing rows":                     {func(c *sink.Count) { c.Tallies[0].Edge, c.Unsigned = "", 3 }, node.ExitNotWell},
		"not counted: it broke":                              {func(c *sink.Count) { *c = sink.Count{Problem: "it broke"} }, node.ExitFailure},
		"not counted before 10-25 08:00: stream SALES has removed those messages": {
			func(c *sink.Count) { c.Trimmed = time.Date(2026, 10, 25, 8, 0, 0, 0, time.UTC) }, node.ExitFailure,
		},
	} {
		v, count := countedView(t)
		c.change(count)
		var out strings.Builder
		if err := v.writeText(&out); err != nil || !strings.Contains(out.String(), want) || node.ExitCode(v.verdict()) != c.code {
			t.Errorf("want %q and the exit code %d, got %d, %v:\n%s", want, c.code, node.ExitCode(v.verdict()), err, &out)
		}
	}
}
