package main

import (
	"strings"
	"testing"
	"time"

	"petiole/hub/commands/erase"
	"petiole/hub/sink"
)

func erasedSales(copies ...erase.Copies) *erasureReport {
	t := erasedTable{Table: erase.Table{Stream: "SALES", Label: "table sales"}, Copies: copies}
	t.Rows, t.Messages, t.Overwritten = 9, 11, true
	return &erasureReport{Time: time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC), Tables: []erasedTable{t}}
}

func TestErasureText(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2027, 1, n, 9, 0, 0, 0, time.UTC) }
	r := erasedSales(
		erase.Copies{Edge: "hull", State: erase.Overdue, Due: day(3), Unlinked: day(1)},
		erase.Copies{Edge: "leeds", State: erase.Expiring, Due: day(12)},
		erase.Copies{Edge: "plant-1", State: erase.Staying, Why: "its stream SALES has no maximum age"},
		erase.Copies{Edge: "york", State: erase.Gone, Replaced: true},
	)
	r.Tables[0].Complete, r.Tables[0].Awaited, r.Tables[0].Gaps = day(1), []string{"hull", "ely"}, 1
	r.action, r.Yours = sink.Mark, r.stillYours()
	const want = `table sales: 9 rows; 11 messages of stream SALES are overwritten
EDGE     ITS COPIES
hull     due since 01-03 09:00; no link since 01-01 09:00
leeds    go by 01-12 09:00, if it runs
plant-1  stay, because its stream SALES has no maximum age
york     gone from its present computer
The table is complete up to 01-01 09:00, apart from the gaps that ` + "`hub reconcile`" + ` lists for 1 edge. Erase again once hull and 1 more have delivered.
Still yours: backups, VACUUM, tills, and the replaced computer of york.
Back up the database now.
`
	var out strings.Builder
	if err := r.write(&out); err != nil || out.String() != want {
		t.Errorf("got %v and\n%s\nwant\n%s", err, &out, want)
	}
}

func TestErasureIsGoneOnlyWithProof(t *testing.T) {
	if !erasedSales(erase.Copies{State: erase.Gone}).allGone() {
		t.Error("an erasure never ends")
	}
	for name, doubt := range map[string]func(*erasureReport){
		"a silent cluster":   func(r *erasureReport) { r.Silent = []string{"cluster west"} },
		"a failing sink":     func(r *erasureReport) { r.Tables[0].Problem = "down" },
		"lost marks":         func(r *erasureReport) { r.Tables[0].Lost = 1 },
		"the hub's files":    func(r *erasureReport) { r.Tables[0].Overwritten = false },
		"an edge's copies":   func(r *erasureReport) { r.Tables[0].Copies[0].State = erase.Overdue },
		"an unknown outcome": func(r *erasureReport) { r.Tables[0].Copies[0].State = erase.Unknown },
	} {
		r := erasedSales(erase.Copies{State: erase.Gone})
		doubt(r)
		if r.allGone() {
			t.Errorf("all is gone despite %s", name)
		}
	}
}
