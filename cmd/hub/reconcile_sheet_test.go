package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
	"petiole/node"
)

// hour returns a time since the start of the first of two days.
func hour(n int) time.Time { return time.Date(2027, 1, 1, n, 0, 0, 0, time.UTC) }

func period(since, until int, state completeness.State, cause completeness.Cause, missing ...uint64) completeness.Period {
	p := completeness.Period{Since: hour(since), Until: hour(until), State: state, Cause: cause}
	if len(missing) > 0 {
		p.Missing = &missing[0]
	}
	if state == completeness.Closed {
		p.SignOff = completeness.SignOff{By: "anna", At: hour(60), Reason: "till roll"}
	}
	return p
}

func complete(since, until int) completeness.Period {
	return period(since, until, completeness.Complete, "")
}

// twoDays is the input of a sheet with one edge, which has sold 10 receipts on each day.
type twoDays struct {
	block          completeness.Block
	count          sink.Count
	periods, atHub []completeness.Period
	otherShops     []completeness.Shop
	named          bool // the command names the edge
}

func (d *twoDays) view() *periodView {
	d.block.Shops = append([]completeness.Shop{{Edge: "ely", Periods: d.periods}}, d.otherShops...)
	report := &completeness.Report{Since: hour(0), Until: hour(48), Blocks: []completeness.Block{d.block}}
	c := &blockCount{Count: &d.count, atHub: map[string][]completeness.Period{"ely": d.atHub}}
	return &periodView{Report: report, zone: time.UTC, byDay: true, some: d.named, counts: counts{idOf(&d.block): c}}
}

func newTwoDays() *twoDays {
	return &twoDays{
		block: completeness.Block{Stream: "SALES", Sink: "SALES", Table: "sales", Label: "table sales"},
		count: sink.Count{Done: true, Compared: true, Tallies: []sink.RowTally{
			{Edge: "ely", Since: hour(0), Messages: 10, Rows: 10},
			{Edge: "ely", Since: hour(24), Messages: 10, Rows: 10},
		}},
		periods: []completeness.Period{complete(0, 48)},
		atHub:   []completeness.Period{complete(0, 48)},
	}
}

func TestSheet(t *testing.T) {
	// The cells are messages, rows, duplicates, missing, no_data, state, reason, acknowledged, lost,
	// deleted, corrected, erased, doubled and extra. A question mark stands for "unknown".
	const plain = "10,10,0,0,0,complete,,10,0,,,,,0"
	for name, c := range map[string]struct {
		change        func(*twoDays)
		first, second string
		code          int
	}{
		"each kind of difference": {
			func(d *twoDays) {
				d.count.Remembered = true
				d.count.Tallies[0] = sink.RowTally{
					Edge: "ely", Since: hour(0), Messages: 30, Rows: 27, Duplicates: 2, NoData: 1, Deleted: 5, Corrected: 6, Erased: 7, Doubled: 8,
				}
				d.periods = []completeness.Period{complete(0, 8), period(8, 9, completeness.Closed, "dropped", 3), complete(9, 48)}
			},
			"30,27,2,0,1,closed,till roll,33,3,5,6,7,8,4", "10,10,0,0,0,complete,,10,0,0,0,0,0,0", 0,
		},
		"a gap across midnight": {
			func(d *twoDays) {
				d.periods = []completeness.Period{complete(0, 20), period(20, 30, completeness.Gap, "dropped", 7), complete(30, 48)}
			},
			"10,10,0,0,0,gap,,17,7,,,,,0", "10,10,0,0,0,gap,,10,0,,,,,0", node.ExitNotWell,
		},
		"a gap of the sink": {
			func(d *twoDays) {
				d.periods = []completeness.Period{period(0, 9, completeness.Closed, completeness.SinkGap, 7), complete(9, 48)}
			},
			"10,10,0,0,0,closed,till roll,17,7,,,,,0", plain, 0,
		},
		"a gap of the sink, which may be another shop's": {
			func(d *twoDays) {
				d.periods = []completeness.Period{period(0, 9, completeness.Closed, completeness.SinkGap, 7), complete(9, 48)}
				d.otherShops = []completeness.Shop{{Edge: "york", Periods: d.periods}}
			},
			"10,10,0,0,0,closed,till roll,?,?,,,,,0", plain, 0,
		},
		"a gap of the sink, on the sheet of one shop": {
			func(d *twoDays) {
				d.periods = []completeness.Period{period(0, 9, completeness.Closed, completeness.SinkGap, 7), complete(9, 48)}
				d.named = true
			},
			"10,10,0,0,0,closed,till roll,?,?,,,,,0", plain, 0,
		},
		"a gap from before the range": {
			func(d *twoDays) {
				d.periods = []completeness.Period{period(-5, 3, completeness.Closed, "dropped", 7), complete(3, 48)}
			},
			"10,10,0,0,0,closed,till roll,17,7,,,,,0", plain, 0,
		},
		"a loss without a number": {
			func(d *twoDays) {
				d.periods = []completeness.Period{complete(0, 20), period(20, 48, completeness.Closed, completeness.Replaced)}
			},
			"10,10,0,0,0,closed,till roll,?,?,,,,,0", "10,10,0,0,0,closed,till roll,?,?,,,,,0", 0,
		},
		"waiting time": {
			func(d *twoDays) {
				d.periods = []completeness.Period{complete(0, 30), period(30, 48, completeness.Waiting, "")}
			},
			plain, "10,10,0,0,0,waiting,,?,?,,,,,0", node.ExitFailure,
		},
		"a wrong clock, and a night": {
			func(d *twoDays) {
				d.periods = []completeness.Period{period(0, 24, completeness.Closed, completeness.Clock, 4), period(24, 48, completeness.Closed, "")}
				d.periods[1].Reason = completeness.OutsideHours
			},
			"10,10,0,0,0,closed,till roll,10,0,,,,,0", "10,10,0,0,0,closed,outside its hours,10,0,,,,,0", 0,
		},
		"missing rows within a loss": {
			func(d *twoDays) {
				d.count.Tallies[0].Rows, d.count.Tallies[0].Missing = 8, 2
				d.atHub = []completeness.Period{period(0, 9, completeness.Closed, "dropped", 3), complete(9, 48)}
				d.periods = []completeness.Period{
					period(0, 2, completeness.Closed, "dropped", 3), period(2, 4, completeness.Gap, completeness.SinkMissing, 2), period(4, 9, completeness.Closed, "dropped", 3), complete(9, 48),
				}
			},
			"10,8,0,2,0,gap,till roll,13,3,,,,,0", plain, node.ExitNotWell,
		},
		"a day that the stream has dropped": {
			func(d *twoDays) { d.count.Trimmed, d.count.Tallies[0].Messages = hour(23), 1 },
			"?,10,?,?,0,complete,,?,0,,,,,?", plain, node.ExitFailure,
		},
		"a hole may be the message of a row": {
			func(d *twoDays) { d.count.Holes, d.count.Tallies[0].Messages = 1, 9 },
			"9,10,0,0,0,complete,,?,0,,,,,?", plain, 0,
		},
		"a hole may be the message of a deleted row": {
			func(d *twoDays) {
				d.count.Holes, d.count.Remembered = 1, true
				d.count.Tallies[1] = sink.RowTally{Edge: "ely", Since: hour(24), Messages: 9, Rows: 9, Deleted: 1}
			},
			"10,10,0,0,0,complete,,10,0,0,0,0,0,0", "9,9,0,0,0,complete,,?,0,1,0,0,0,?", 0,
		},
		"a hole, and a sink into files": {
			func(d *twoDays) {
				d.block.Table, d.count.Compared, d.count.Holes = "", false, 1
			},
			"10,,,,,complete,,?,0,,,,,", "10,,,,,complete,,?,0,,,,,", 0,
		},
		"a restore has taken the messages of rows": {
			func(d *twoDays) { d.count.Rewound, d.count.Tallies[0].Messages = hour(50), 1 },
			"?,10,?,?,0,complete,,?,0,,,,,?", plain, node.ExitFailure,
		},
		"a row has another time, and a restore has taken nothing": {
			func(d *twoDays) {
				d.count.Rewound, d.count.Remembered = hour(50), true
				d.count.Tallies[0].Rows, d.count.Tallies[0].Deleted = 9, 1
				d.count.Tallies[1].Rows, d.count.Tallies[1].Moved = 11, 1
			},
			"10,9,0,0,0,complete,,10,0,1,0,0,0,0", "10,11,0,0,0,complete,,10,0,0,0,0,0,1", 0,
		},
		"a row was entered by hand, and a restore has taken nothing": {
			func(d *twoDays) {
				d.count.Rewound, d.count.Tallies[0].Rows, d.count.Tallies[0].ByHand = hour(50), 12, 2
			},
			"10,12,0,0,0,complete,,10,0,,,,,2", plain, 0,
		},
		"rows have another edge, and a restore has taken nothing": {
			func(d *twoDays) {
				d.count.Rewound, d.count.Tallies[0].Rows = hour(50), 12
				d.count.Tallies = append(d.count.Tallies, sink.RowTally{Edge: "york", Since: hour(0), Messages: 2})
			},
			"10,12,0,0,0,complete,,10,0,,,,,2", plain, 0,
		},
		"a restore has taken messages whose rows are gone too": {
			func(d *twoDays) {
				d.count.Rewound = hour(50)
				d.atHub = []completeness.Period{complete(0, 30), period(30, 48, completeness.Waiting, "")}
			},
			plain, "?,10,?,?,0,complete,,?,0,,,,,?", node.ExitFailure,
		},
		"all messages are back after a restore": {
			func(d *twoDays) { d.count.Rewound, d.count.Tallies[1].Rows = hour(20), 11 },
			plain, "10,11,0,0,0,complete,,10,0,,,,,1", 0,
		},
		"a restore, and a sink into files": {
			func(d *twoDays) {
				d.block.Table, d.count.Compared = "", false
				d.count.Rewound = hour(50)
				d.atHub = []completeness.Period{complete(0, 30), period(30, 48, completeness.Gap, "hub_restored", 5)}
			},
			"10,,,,,complete,,10,0,,,,,", "?,,,,,complete,,?,0,,,,,", node.ExitFailure,
		},
		"a deleted stream without a sink": {
			func(d *twoDays) {
				d.block, d.count = completeness.Block{Stream: "OLD", Deleted: true}, sink.Count{Done: true}
			},
			"?,,,,,complete,,?,0,,,,,", "?,,,,,complete,,?,0,,,,,", 0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newTwoDays()
			c.change(d)
			v := d.view()
			var out, problems strings.Builder
			if err := v.writeCountCSV(&out); err != nil {
				t.Fatal(err)
			}
			lines := strings.Split(strings.ReplaceAll(out.String(), "unknown", "?"), "\n")
			for i, want := range []string{c.first, c.second} {
				if got := strings.SplitN(lines[i+1], ",", 5)[4]; got != want {
					t.Errorf("day %d has %s, want %s", i+1, got, want)
				}
			}
			v.writeProblems(&problems)
			uncounted := c.code != 0 && (c.first[0] == '?' || c.second[0] == '?')
			if code := node.ExitCode(v.verdict()); code != c.code || strings.Contains(problems.String(), "not counted") != uncounted {
				t.Errorf("the exit code is %d, want %d; the problems are %q", code, c.code, &problems)
			}
		})
	}
}

// The hub's own messages, such as the receipt of a cancelled order, have no periods. The count proves them.
func TestSheetLineWithoutEdge(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*sink.Count)
		want   string // state, acknowledged and lost
	}{
		"all have rows":      {func(*sink.Count) {}, "complete 4 0"},
		"an earlier restore": {func(c *sink.Count) { c.Rewound = hour(-1) }, "complete 4 0"},
		"a later restore":    {func(c *sink.Count) { c.Rewound = hour(30) }, "unknown unknown unknown"},
		"a missing row":      {func(c *sink.Count) { c.Tallies[0].Rows, c.Tallies[0].Missing = 3, 1 }, "unknown unknown unknown"},
		"a dropped day":      {func(c *sink.Count) { c.Trimmed = hour(5) }, "unknown unknown unknown"},
		"no table":           {func(c *sink.Count) { c.Compared = false }, "unknown unknown unknown"},
	} {
		d := newTwoDays()
		d.count.Tallies = append([]sink.RowTally{{Since: hour(0), Messages: 4, Rows: 4}}, d.count.Tallies...)
		c.change(&d.count)
		row := d.view().sheet(&d.block)[0]
		if got := fmt.Sprintf("%s %s %s", row.State, row.Acknowledged, row.Lost); row.Edge != "" || got != c.want {
			t.Errorf("%s: the line of %q has %s, want %s", name, row.Edge, got, c.want)
		}
	}
}

func TestRestoreTakesTheHubsOwnMessage(t *testing.T) {
	for stream, want := range map[string]int{"SALES": node.ExitFailure, "ORDERS_RECEIPTS": 0} {
		d := newTwoDays()
		d.block.Stream, d.count.Rewound = stream, hour(30)
		d.count.Tallies = append([]sink.RowTally{{Since: hour(0), Messages: 3, Rows: 4}}, d.count.Tallies...)
		v := d.view()
		if code, row := node.ExitCode(v.verdict()), v.sheet(&d.block)[0]; code != want || row.Messages != unknownFigure {
			t.Errorf("%s: the exit code is %d, want %d; the line is %+v", stream, code, want, row)
		}
	}
}

func TestSheetAsJSON(t *testing.T) {
	d := newTwoDays()
	d.count.Trimmed = hour(23)
	var out strings.Builder
	if err := d.view().writeJSON(&out); err != nil {
		t.Fatal(err)
	}
	var doc struct{ Counts []map[string]any }
	if err := json.Unmarshal([]byte(out.String()), &doc); err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"<nil> 10 <nil> <nil> 0 <nil> complete", "10 10 0 10 0 0 complete"} {
		c := doc.Counts[i]
		got := fmt.Sprintln(c["messages"], c["rows"], c["missing"], c["acknowledged"], c["lost"], c["extra"], c["state"])
		if got != want+"\n" {
			t.Errorf("day %d has %s, want %s", i+1, got, want)
		}
	}
}

func TestSheetKeepsThePlaceOfTheColumnSink(t *testing.T) {
	v := newTwoDays().view()
	other := v.Blocks[0]
	other.Sink = "COPY"
	v.Blocks = append(v.Blocks, other)
	var out strings.Builder
	err := v.writeCountCSV(&out)
	if got := out.String(); err != nil || !strings.Contains(got, ",no_data,sink,state,") || !strings.Contains(got, ",0,SALES,complete,") {
		t.Errorf("%v\n%s", err, got)
	}
}

// If the losses are exact, the sheet acknowledges what the till's journal has, however the gaps lie.
func TestLawOfTheJournal(t *testing.T) {
	for seed := range uint64(200) {
		random, d := rand.New(rand.NewPCG(seed, 1)), newTwoDays()
		journal := int64(20)
		d.periods = nil
		for since := -random.IntN(3); since < 48; {
			until := max(since+1+random.IntN(20), 1)
			p := complete(since, until)
			if lost := random.Uint64N(3); lost > 0 {
				p = period(since, until, []completeness.State{completeness.Gap, completeness.Closed}[random.IntN(2)], "dropped", lost)
				journal += int64(lost)
			}
			d.periods, since = append(d.periods, p), until
		}
		var acknowledged int64
		for r := range d.view().countRows {
			acknowledged += r.Acknowledged.n
			if r.Acknowledged.n+r.Extra.n != r.Rows.n+r.Duplicates.n+r.Deleted.n+r.Missing.n+r.Lost.n {
				t.Errorf("seed %d: the line does not add up: %+v", seed, r)
			}
		}
		if acknowledged != journal {
			t.Fatalf("seed %d: the sheet has %d sales, and the journal %d", seed, acknowledged, journal)
		}
	}
}
