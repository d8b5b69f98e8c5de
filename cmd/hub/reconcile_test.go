package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"petiole/cmd/internal/cli"
	"petiole/internal/fleet/completeness"
	"petiole/node"
)

func TestRanges(t *testing.T) {
	now := time.Date(2027, 1, 2, 0, 30, 0, 0, time.UTC)
	for f, want := range map[rangeFlags]string{
		{zone: "UTC"}:                                       "01-01 00:00 24h0m0s",
		{zone: "America/New_York"}:                          "12-31 05:00 24h0m0s",
		{zone: "Asia/Kathmandu", day: "today"}:              "01-01 18:15 24h0m0s",
		{zone: "Europe/London", day: "2026-10-25"}:          "10-24 23:00 25h0m0s",
		{zone: "America/Santiago", day: "2026-09-06"}:       "09-06 04:00 23h0m0s", // it has no 00:00
		{zone: "America/Havana", day: "2026-11-01"}:         "11-01 04:00 25h0m0s", // it has two
		{zone: "UTC", from: "2026-12-01", to: "2027-01-01"}: "12-01 00:00 744h0m0s",

		{zone: "utc", from: "2026-12-01 08:15", to: "2026-12-01 09:00:30"}:                    "12-01 08:15 45m30s",
		{zone: "america/new_york", from: "yesterday 04:00", to: "Today 4:00"}:                 "12-31 09:00 24h0m0s",
		{zone: "CET", from: "12-31 08:15", to: "01-03 00:00"}:                                 "12-31 07:15 63h45m0s",
		{zone: "Asia/Tokyo", from: "2026-12-01 09:00 JST", to: "2026-12-01 10:00 Asia/Tokyo"}: "12-01 00:00 1h0m0s",
	} {
		v, _, err := f.resolve(now)
		if got := fmt.Sprint(v.Since.UTC().Format("01-02 15:04 "), v.Until.Sub(v.Since)); err != nil || got != want {
			t.Errorf("%+v: got %s, %v; want %s", f, got, err, want)
		}
	}
}

func TestReconcileRefusesBadFlags(t *testing.T) {
	for args, want := range map[string]string{
		"--day 2026-02-30":                    "is no date",
		"--day 02.01.2026":                    "is no date",
		"--day=":                              "--day is empty",
		"--day 2999-01-01":                    "in the future",
		"--zone London":                       "is no time zone",
		"--zone ../../etc/passwd":             "is no time zone",
		"--to now":                            "needs --from",
		"--from 2020-01-02 --to 2020-01-02":   "must be later",
		"--from 2020-01-02T08:00":             "is no time",
		"--from 0001-01-01":                   "is no time",
		"--from 2020-01-02 --to 2999-01-01":   "check the year",
		"--from 1999-01-01 --by day":          "at most 400 days",
		"--day today --from today":            "not both",
		"--by week":                           "the only unit",
		"--refill":                            "needs an edge's name",
		"ely --refill --at-hub":               "not both",
		"--count --close x":                   "first count",
		"--close=":                            "needs a reason",
		"--close " + strings.Repeat("x", 501): "needs a reason",
	} {
		var out strings.Builder
		if code := cli.Run(program(), strings.Fields("reconcile "+args), &out, &out); code != node.ExitUsage || !strings.Contains(out.String(), want) {
			t.Errorf("%.40s: exit code %d, %s", args, code, &out)
		}
	}
}

// chainView returns the answer for 2,000 shops, of which three are not complete.
func chainView() *periodView {
	day := time.Date(2027, 1, 2, 0, 0, 0, 0, time.UTC)
	at := func(hour int) time.Time { return day.Add(time.Duration(hour) * time.Hour) }
	shops := []completeness.Shop{
		{Edge: "ely", Periods: []completeness.Period{{
			Since: at(-2), Until: at(26), State: completeness.Closed, Cause: "dropped", Missing: new(uint64(12)),
			By: "admin", At: at(27), Reason: `=1+1, "x";@y`,
		}}},
		{Edge: "hull", Periods: []completeness.Period{{Since: at(17), State: completeness.Waiting}}, Delay: completeness.Delay{Text: "no link", Since: at(18)}},
		{Edge: "leeds", Delay: completeness.Delay{Stuck: true}, Periods: []completeness.Period{
			{Since: at(8), Until: at(12), State: completeness.Gap, Cause: completeness.Replaced},
			{Since: at(12), State: completeness.Waiting},
		}},
	}
	for i := range 1997 {
		shops = append(shops, completeness.Shop{Edge: fmt.Sprint("shop-", i), Periods: []completeness.Period{{Until: at(30), State: completeness.Complete}}})
	}
	return &periodView{zone: time.UTC, Report: &completeness.Report{
		Time: at(30), Since: day, Until: at(24), Blocks: []completeness.Block{{Sink: "SALES", Table: "sales", Label: "table sales", Shops: shops}},
	}}
}

func TestReconcileListsOnlyExceptions(t *testing.T) {
	const want = `table sales, 2027-01-02 00:00 to 2027-01-03 00:00 UTC: 1,997 complete, 1 closed, 1 waiting, 1 gap
EDGE   STATE    FROM         TO           MISSING  WHY
leeds  gap      01-02 08:00  01-02 12:00  unknown  replaced without a final report
hull   waiting  01-02 17:00  -            -        no link since 01-02 18:00
ely    closed   01-01 22:00  01-03 02:00  12       admin: "=1+1, "x";@y"
leeds: run `
	var out strings.Builder
	if err := chainView().writeText(&out); err != nil || !strings.HasPrefix(out.String(), want) || strings.Count(out.String(), "\n") != 6 {
		t.Fatalf("%v\n%s", err, &out)
	}
}

func TestReconcileSplitsDays(t *testing.T) {
	const signature = `,closed,dropped,12,admin,2027-01-03T03:00:00Z,"'=1+1, ""x"";'@y"` + "\n"
	const want = "name,edge,since,until,state,cause,missing,closed_by,closed_at,reason\n" +
		"sales,ely,2027-01-01T22:00:00Z,2027-01-02T00:00:00Z" + signature + "sales,ely,2027-01-02T00:00:00Z,2027-01-03T00:00:00Z" + signature
	v := chainView()
	v.byDay, v.Since, v.Blocks[0].Shops = true, v.Since.AddDate(0, 0, -1), v.Blocks[0].Shops[:1]
	var out strings.Builder
	if err := v.writeCSV(&out); err != nil || out.String() != want {
		t.Fatalf("%v\n%s", err, &out)
	}
}

func TestReconcileTellsEqualTablesApart(t *testing.T) {
	const want = "name,edge,since,until,state,cause,missing,closed_by,closed_at,reason,sink\n" +
		"sales,ely,,,waiting,,,,,,books\nsales,ely,,,waiting,,,,,,warehouse\n"
	v, shops := chainView(), []completeness.Shop{{Edge: "ely", Periods: []completeness.Period{{State: completeness.Waiting}}}}
	v.Blocks = []completeness.Block{{Sink: "books", Table: "sales", Shops: shops}, {Sink: "warehouse", Table: "sales", Shops: shops}}
	var out strings.Builder
	if err := v.writeCSV(&out); err != nil || out.String() != want {
		t.Fatalf("%v\n%s", err, &out)
	}
}

func TestReconcileExitCodes(t *testing.T) {
	r := chainView().Report
	want := func(code int, waits string) {
		t.Helper()
		if got := node.ExitCode(verdict(r)); got != code || awaited(r) != waits {
			t.Errorf("exit code %d, %q", got, awaited(r))
		}
	}
	want(2, "waiting for hull")
	r.Blocks[0].Shops = r.Blocks[0].Shops[:2]
	want(1, "waiting for hull")
	r.Blocks[0].Shops = r.Blocks[0].Shops[:1]
	want(0, "")
	r.Absent = map[string]string{"york": "the hub refuses it"}
	want(1, "")
	r.Absent, r.Blocks[0].Problem = nil, "connection refused"
	want(1, "waiting for a sink")
	r.Silent = map[string]string{"south": "it is not connected"}
	want(1, "waiting for a cluster to answer")
	r.Blocks, r.Silent = nil, nil
	want(1, "")
}

func TestReconcileOmitsEndedStreamsFromRows(t *testing.T) {
	v := chainView()
	closed := completeness.Period{Since: v.Since.Add(-time.Hour), State: completeness.Closed, Cause: completeness.ExportEnded}
	v.Blocks = append(v.Blocks, completeness.Block{Stream: "SALSE", Shops: []completeness.Shop{{Edge: "ely", Periods: []completeness.Period{closed}}}})
	for _, v.all = range []bool{false, true} {
		var out strings.Builder
		if err := v.writeCSV(&out); err != nil || strings.Contains(out.String(), "SALSE") != v.all {
			t.Errorf("all=%t: the wrong streams are listed, or %v", v.all, err)
		}
	}
}

func TestReconcileNamesRemovedExports(t *testing.T) {
	v := chainView()
	ended := func(hour int) []completeness.Period {
		return []completeness.Period{{Since: v.Since.Add(time.Duration(hour) * time.Hour), State: completeness.Complete, Cause: completeness.Ended}}
	}
	v.Blocks[0].Shops = []completeness.Shop{
		{Edge: "ely", Periods: ended(-2), Unexported: true},
		{Edge: "later", Periods: []completeness.Period{{Interval: v.Interval, State: completeness.Complete}}, Unexported: true},
		{Edge: "revoked", Periods: ended(-1)},
		{Edge: "york", Periods: ended(-1), Unexported: true},
	}
	var out strings.Builder
	if err := v.writeText(&out); err != nil || !strings.Contains(out.String(), "4 complete\nno longer exported: york since 01-01 23:00, ely since 01-01 22:00. ") {
		t.Fatalf("%v\n%s", err, &out)
	}
}

func TestReconcileHasItsNotesInJSON(t *testing.T) {
	v := chainView()
	at := func(hour int) time.Time { return v.Since.Add(time.Duration(hour) * time.Hour) }
	v.Blocks[0].Shops = []completeness.Shop{{
		Edge: "ely", Started: at(1), Undue: completeness.Interval{Since: at(2), Until: at(3)}, Unexported: true,
		Drops:   completeness.Interval{Since: at(3), Until: at(4)},
		Periods: []completeness.Period{{Since: at(4), State: completeness.Complete, Cause: completeness.Ended}},
	}}
	var out bytes.Buffer
	var doc struct{ Notes []map[string]string }
	if err := errors.Join(v.writeJSON(&out), json.Unmarshal(out.Bytes(), &doc)); err != nil {
		t.Fatal(err)
	}
	name, stamp := rowName(&v.Blocks[0]), func(hour int) string { return at(hour).In(v.zone).Format(time.RFC3339) }
	want := []map[string]string{
		{"name": name, "edge": "ely", "kind": "began_to_export", "until": stamp(1)},
		{"name": name, "edge": "ely", "kind": "not_stored", "since": stamp(2), "until": stamp(3)},
		{"name": name, "edge": "ely", "kind": "dropped", "since": stamp(3), "until": stamp(4)},
		{"name": name, "edge": "ely", "kind": "no_longer_exported", "since": stamp(4)},
	}
	if !reflect.DeepEqual(doc.Notes, want) {
		t.Errorf("got %v, want %v", doc.Notes, want)
	}
}

func TestReconcileOmitsSettledDeletedStreams(t *testing.T) {
	for _, c := range []struct {
		deleted, all, shown bool
		first               completeness.State
		endless             bool
	}{
		{deleted: true, first: completeness.Closed, endless: true},
		{deleted: true, first: completeness.Closed, endless: true, all: true, shown: true},
		{deleted: true, first: completeness.Gap, endless: true, shown: true},
		{deleted: true, first: completeness.Complete, shown: true},
		{first: completeness.Closed, endless: true, shown: true},
	} {
		v := chainView()
		noon := v.Since.Add(12 * time.Hour)
		periods := []completeness.Period{{Until: noon, State: c.first}, {Since: noon, State: completeness.Complete}}
		if !c.endless {
			periods[1].Until = v.Time
		}
		v.all, v.Blocks = c.all, append(v.Blocks, completeness.Block{Stream: "SALE", Deleted: c.deleted, Shops: []completeness.Shop{{Edge: "ely", Periods: periods}}})
		if shown := len(v.shown()) == 2; shown != c.shown {
			t.Errorf("%+v: shown is %t", c, shown)
		}
	}
}
