package sink

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/completeness"
)

// hour returns a time of one day. 0 is an open end.
func hour(h int) time.Time {
	if h == 0 {
		return time.Time{}
	}
	return time.Date(2027, 1, 2, h, 0, 0, 0, time.UTC)
}

func hours(since, until int) completeness.Interval {
	return completeness.Interval{Since: hour(since), Until: hour(until)}
}

func finding(since, until int, state completeness.State, cause completeness.Cause) completeness.Finding {
	return completeness.Finding{Interval: hours(since, until), State: state, Cause: cause, Found: hour(max(since, until))}
}

// marked returns the statement of a computer that has answered up to an hour.
func marked(device string, through int, findings ...completeness.Finding) completeness.Statement {
	rest := finding(through, 0, completeness.Waiting, "")
	rest.Device = device
	return completeness.Statement{Epoch: 1, Watermarks: map[string]time.Time{device: hour(through)}, Pending: []completeness.Finding{rest}, Findings: findings}
}

func endedAt(h int, findings ...completeness.Finding) completeness.Statement {
	s := marked("pc", h, append(findings, finding(h, 0, completeness.Complete, completeness.Ended))...)
	s.Pending = nil
	return s
}

func signedAt(h int, s completeness.Statement, v completeness.Interval) completeness.Statement {
	s.Closures = append(s.Closures, completeness.Closure{Interval: v, By: "admin", At: hour(h), Reason: "\x00"})
	return s
}

// oneShop follows the periods of the shop "ely".
type oneShop struct {
	*testing.T
	sheet
	silent    map[string]string
	omissions []completeness.Omission
}

// at applies the completeness logs twice, and reloads the rows each time. Neither may change the result.
func (o *oneShop) at(h int, want string, statements ...completeness.Statement) {
	o.Helper()
	b := &streamStatements{time: hour(h).Add(statementLag), silent: o.silent, omissions: o.omissions}
	if statements != nil {
		b.edges = map[string][]completeness.Statement{"ely": statements}
	}
	for range 2 {
		o.sheet = o.after(b, 1)
		o.Digest = o.periods.digest()
		o.want(want)
		o.periods = PeriodsOf(o.periods.Rows(o.periods.Edges()))
		o.sheet = o.verified()
		o.want(want)
	}
}

func (o *oneShop) want(want string) {
	o.Helper()
	var words []string
	var end time.Time
	for _, p := range o.periods["ely"] {
		if !p.Since.Equal(end) {
			o.Fatalf("a hole before %v", p)
		}
		word := strings.TrimSuffix(fmt.Sprint(p.State, ":", p.Cause), ":")
		if p.Missing != nil {
			word += fmt.Sprint("=", *p.Missing)
		}
		words, end = append(words, word, fmt.Sprint(p.Until.Hour())), p.Until
	}
	if got := strings.TrimSuffix(strings.Join(words, " "), " 0"); got != want {
		o.Fatalf("\ngot  %s\nwant %s", got, want)
	}
}

func TestPeriodsFollowTheBooks(t *testing.T) {
	dead, filled := finding(2, 4, completeness.Gap, completeness.Replaced), finding(2, 4, completeness.Complete, completeness.Replaced)
	counted := finding(2, 4, completeness.Gap, completeness.Replaced)
	counted.Missing = new(uint64(5))
	for name, run := range map[string]func(o *oneShop){
		"final time outlasts a restore of the hub": func(o *oneShop) {
			o.at(5, "complete 5 waiting", marked("pc", 5))
			o.at(6, "complete 5 waiting", marked("pc", 2))
			o.at(7, "complete 5 gap:hub_restored 7 waiting", marked("pc", 7, finding(2, 7, completeness.Gap, "hub_restored")))
		},
		"another epoch proves nothing": func(o *oneShop) {
			stale := marked("pc", 5)
			stale.Epoch = 2
			o.at(5, "waiting", stale)
		},
		"a closed gap is filled": func(o *oneShop) {
			o.at(5, "complete 2 closed:edge_replaced 4 complete 5 waiting", signedAt(5, marked("pc", 5, dead), dead.Interval))
			o.at(6, "complete 2 complete:edge_replaced 4 complete 6 waiting", marked("pc", 6, filled))
		},
		"a restored hub's signature leaves the first": func(o *oneShop) {
			wider := finding(2, 7, completeness.Gap, completeness.Replaced)
			o.at(5, "complete 2 closed:edge_replaced 4 complete 5 waiting", signedAt(5, marked("pc", 5, dead), dead.Interval))
			o.at(8, "complete 2 closed:edge_replaced 4 complete 5 closed:edge_replaced 7 waiting", signedAt(8, marked("pc", 7, wider), wider.Interval))
			if got := o.periods["ely"][1].At; !got.Equal(hour(5)) {
				o.Errorf("it was signed at %v", got)
			}
		},
		"only the destination knows a gap": func(o *oneShop) {
			o.at(5, "complete 2 gap:edge_replaced 4 complete 5 waiting", marked("pc", 5, dead))
			o.at(6, "complete 2 gap:edge_replaced 4 complete 6 waiting", marked("pc", 6))
			o.at(7, "complete 2 closed:edge_replaced 4 complete 7 waiting", signedAt(7, marked("pc", 7), dead.Interval))
			o.at(8, "complete 2 closed:edge_replaced 4 complete 8 waiting", marked("pc", 8))
		},
		"a forgotten computer returns": func(o *oneShop) {
			o.at(2, "complete 2 waiting", marked("pc", 2))
			o.at(3, "complete 2 gap:unrecorded")
			o.at(4, "complete 4 waiting", marked("pc", 4))
		},
		"another computer does not answer for a forgotten one": func(o *oneShop) {
			o.at(2, "complete 2 waiting", marked("pc", 2))
			o.at(4, "complete 2 gap:unrecorded 4 waiting", marked("new", 4))
			o.at(5, "complete 2 gap:unrecorded 4 complete 5 waiting", marked("new", 5))
		},
		"a forgotten shop is closed": func(o *oneShop) {
			o.at(2, "complete 2 waiting", marked("pc", 2))
			o.at(3, "complete 2 gap:unrecorded", completeness.Statement{})
			o.at(4, "complete 2 closed:unrecorded", signedAt(4, completeness.Statement{}, hours(2, 0)))
			o.at(5, "complete 2 closed:unrecorded")
		},
		"a book without a past is deleted": func(o *oneShop) {
			o.at(2, "waiting", completeness.Statement{Epoch: 1, Pending: []completeness.Finding{finding(0, 0, completeness.Waiting, "")}})
			o.at(3, "", []completeness.Statement{}...)
		},
		"a computer returns": func(o *oneShop) {
			o.at(5, "complete 5 waiting", marked("pc", 5))
			back := marked("pc", 2)
			back.Pending[0].Reopens, back.Pending[0].Cause = true, completeness.Returned
			o.at(6, "complete 2 waiting:returned", back)
			o.at(7, "complete 7 waiting", marked("pc", 7))
		},
		"an end holds only as far as it was confirmed": func(o *oneShop) {
			o.at(4, "complete 2 complete:ended", endedAt(2))
			o.at(6, "complete 2 complete:ended 4 waiting", marked("pc", 2))
			o.at(7, "complete 7 waiting", marked("pc", 7))
			o.at(8, "complete 7 gap:unrecorded", endedAt(2)) // from a backup
		},
		"a diverted export returns": func(o *oneShop) {
			o.at(3, "complete 2 gap:export_ended", endedAt(2, finding(2, 0, completeness.Gap, completeness.ExportEnded)))
			o.at(4, "complete 2 closed:export_ended", signedAt(4, endedAt(2, finding(2, 0, completeness.Gap, completeness.ExportEnded)), hours(2, 0)))
			o.at(7, "complete 2 closed:export_ended 4 closed:export_ended 5 complete 6 waiting", signedAt(5, marked("pc", 6, finding(2, 5, completeness.Gap, completeness.ExportEnded)), hours(2, 0)))
		},
		"a gap is found in accepted waiting time": func(o *oneShop) {
			refit := signedAt(5, marked("pc", 2), hours(2, 5))
			refit.Closures[0].Waiting = true
			o.at(5, "complete 2 closed 5 waiting", refit)
			o.at(6, "complete 2 gap:edge_replaced 4 complete 6 waiting", marked("pc", 6, dead))
		},
		"a computer is forgotten during accepted waiting time": func(o *oneShop) {
			refit := signedAt(5, marked("pc", 2), hours(2, 5))
			refit.Closures[0].Waiting = true
			o.at(5, "complete 2 closed 5 waiting", refit)
			o.at(6, "complete 2 gap:unrecorded 6 waiting", marked("new", 6))
		},
		"a cluster is silent": func(o *oneShop) {
			far, cut := marked("old", 2), map[string]string{"us": "cut"}
			far.Cluster, o.silent = "us", cut
			o.at(2, "waiting", marked("pc", 2))
			o.silent = nil
			o.at(3, "complete 2 waiting", marked("pc", 3), far)
			o.silent = cut
			o.at(4, "complete 2 waiting", marked("pc", 4))
			o.silent = map[string]string{"asia": "cut"}
			far = marked("old", 5)
			o.at(5, "complete 5 waiting", marked("pc", 5), far)
		},
		"the sink misses messages": func(o *oneShop) {
			o.at(2, "complete 2 waiting", marked("pc", 2))
			o.lose(loss{Time: hour(3), Count: 5})
			o.at(3, "complete 2 gap:sink_gap=5 3 waiting", marked("pc", 2))
			o.lose(loss{Time: hour(4), Count: 1})
			o.at(4, "complete 2 gap:sink_gap=6 4 waiting", signedAt(3, marked("pc", 2), hours(2, 3)))
			o.at(5, "complete 2 waiting:sink_gap=6 4 waiting", signedAt(5, marked("pc", 2), hours(2, 4)))
			o.at(6, "complete 2 closed:sink_gap=6 4 complete 6 waiting", marked("pc", 6))
			o.periods = Periods{} // the table is dropped
			o.sheet = o.verified()
			o.at(7, "unknown 4 complete 7 waiting", marked("pc", 7))
		},
		"the sink may have missed what fills a gap": func(o *oneShop) {
			o.at(5, "complete 2 gap:edge_replaced 4 complete 5 waiting", marked("pc", 5, dead))
			o.lose(loss{Time: hour(6), Count: 5})
			o.at(7, "complete 2 gap:sink_gap 4 complete 5 gap:sink_gap=5 6 complete 7 waiting", marked("pc", 7, filled))
		},
		"a loss precedes the shop's first periods": func(o *oneShop) {
			o.lose(loss{Time: hour(3), Count: 5})
			o.at(4, "gap:sink_gap=5 3 complete 4 waiting", marked("pc", 4))
		},
		"a loss precedes the shop": func(o *oneShop) {
			o.lose(loss{Time: hour(3), Count: 5})
			o.at(4, "")
			o.at(5, "complete 5 waiting", marked("pc", 5))
		},
		"rows are lost, and refilled": func(o *oneShop) {
			o.at(2, "complete 2 waiting", marked("pc", 2))
			o.lose(loss{Time: hour(3), Rows: true})
			o.at(4, "gap:sink_missing 3 complete 4 waiting", marked("pc", 4))
			o.coverage = coverage{Digest: newPosition}
			o.sheet = o.verified()
			o.want("waiting")
			o.at(5, "complete 5 waiting", marked("pc", 5))
		},
		"lost rows hide no gap of the books": func(o *oneShop) {
			o.lose(loss{Time: hour(6), Rows: true})
			o.at(7, "gap:sink_missing 2 gap:edge_replaced=5 4 gap:sink_missing 6 complete 7 waiting", marked("pc", 7, counted))
			o.at(8, "gap:sink_missing 2 gap:edge_replaced=5 4 closed:sink_missing 6 complete 8 waiting", signedAt(8, marked("pc", 8, counted), hours(4, 6)))
			o.at(9, "gap:sink_missing 2 gap:sink_gap=5 4 closed:sink_missing 6 complete 9 waiting", marked("pc", 9, filled))
		},
		"lost rows hide no gap that the books have forgotten": func(o *oneShop) {
			o.at(5, "complete 2 gap:edge_replaced=5 4 complete 5 waiting", marked("pc", 5, counted))
			o.lose(loss{Time: hour(6), Rows: true})
			o.at(7, "gap:sink_missing 2 gap:edge_replaced=5 4 gap:sink_missing 6 complete 7 waiting", marked("pc", 7))
		},
		"lost rows erase no signature": func(o *oneShop) {
			o.at(5, "complete 2 closed:edge_replaced 4 complete 5 waiting", signedAt(5, marked("pc", 5, dead), dead.Interval))
			o.lose(loss{Time: hour(6), Rows: true})
			o.at(7, "gap:sink_missing 2 closed:edge_replaced 4 gap:sink_missing 6 complete 7 waiting", marked("pc", 7))
		},
		"a signed deletion outlasts the sink's position": func(o *oneShop) {
			o.at(5, "complete 5 waiting", marked("pc", 5))
			found := newFindings(o.periods, func(time.Time) time.Time { return hour(1) })
			found.miss("ely", hour(2))
			found.miss("ely", hour(3))
			o.sheet, _ = o.counted(found, hour(6))
			o.at(6, "complete 2 gap:sink_missing=2 3 complete 6 waiting", signedAt(5, marked("pc", 6), hours(1, 4)))
			o.at(7, "complete 2 closed:sink_missing=2 3 complete 7 waiting", signedAt(7, marked("pc", 7), hours(1, 4)))
			o.coverage = coverage{Digest: newPosition}
			o.sheet = o.verified()
			o.at(8, "complete 2 closed:sink_missing=2 3 complete 8 waiting", marked("pc", 8))
		},
		"missing rows hide no other gap, and keep their count in a closed one": func(o *oneShop) {
			count := func(h int) {
				found := newFindings(o.periods, func(time.Time) time.Time { return hour(1) })
				for _, at := range []int{1, 3, 5} {
					found.miss("ely", hour(at))
				}
				o.sheet, _ = o.counted(found, hour(h))
			}
			o.at(6, "complete 2 gap:edge_replaced 4 complete 6 waiting", marked("pc", 6, dead))
			count(6)
			o.at(7, "complete 1 closed:sink_missing=1 1 complete 2 closed:edge_replaced 4 complete 5 closed:sink_missing=1 5 complete 7 waiting",
				signedAt(7, marked("pc", 7, dead), hours(1, 6)))
			count(8)
			o.at(8, "complete 1 closed:sink_missing=1 1 complete 2 closed:edge_replaced 3 gap:sink_missing=1 3 closed:edge_replaced 4 complete 5 closed:sink_missing=1 5 complete 8 waiting",
				signedAt(7, marked("pc", 8, dead), hours(1, 6)))
		},
		"missed messages hide no gap of the books": func(o *oneShop) {
			o.lose(loss{Time: hour(6), Count: 9})
			o.at(7, "gap:sink_gap=9 2 gap:edge_replaced 4 gap:sink_gap=9 6 complete 7 waiting", marked("pc", 7, counted))
		},
		"a gap of the books hides no missed messages": func(o *oneShop) {
			o.at(2, "complete 2 waiting", marked("pc", 2))
			o.lose(loss{Time: hour(3), Count: 9})
			o.at(5, "complete 2 gap:sink_gap 3 gap:edge_replaced=5 4 complete 5 waiting", marked("pc", 5, counted))
		},
		"a signature for unknown time lasts until the next refill": func(o *oneShop) {
			signed := func(through int) completeness.Statement {
				s := signedAt(4, marked("pc", through), hours(1, 3))
				s.Closures[0].Unknown = true
				return s
			}
			o.doubt(hour(3))
			o.at(4, "unknown 3 complete 4 waiting", marked("pc", 4))
			o.at(5, "unknown 1 closed:unproven 3 complete 5 waiting", signed(5))
			o.lose(loss{Time: hour(6), Count: 5})
			o.at(6, "unknown 1 closed:unproven 3 complete 5 gap:sink_gap=5 6 waiting", marked("pc", 6)) // a restored hub
			o.coverage = coverage{Digest: newPosition, Began: hour(7)}
			o.sheet = o.verified()
			o.at(8, "unknown 7 complete 8 waiting", signed(8))
		},
		"the periods are ahead of the position": func(o *oneShop) {
			o.at(1, "complete 1 waiting", marked("pc", 1))
			backup := o.coverage
			o.at(5, "complete 2 closed:edge_replaced 4 complete 5 waiting", signedAt(5, marked("pc", 5, dead), dead.Interval))
			o.coverage = backup
			o.sheet = o.verified()
			o.want("waiting 2 waiting:edge_replaced 4 waiting")
			o.at(6, "complete 2 closed:edge_replaced 4 complete 6 waiting", marked("pc", 6))
		},
		"0.5 has missed messages": func(o *oneShop) {
			o.at(2, "complete 2 waiting", marked("pc", 2))
			p := Position{Missed: 1}
			p.beginCoverage(true, hour(4))
			o.coverage = p.State.Periods
			o.sheet = o.verified()
			o.at(5, "unknown 4 complete 5 waiting", marked("pc", 5))
		},
	} {
		t.Run(name, func(t *testing.T) { run(&oneShop{T: t}) })
	}
}

func TestOnlyChangedShopsAreRewritten(t *testing.T) {
	b := &streamStatements{time: hour(3), edges: map[string][]completeness.Statement{}}
	for i := range 2000 {
		b.edges[fmt.Sprint(i)] = []completeness.Statement{marked("pc", 2)}
	}
	before := sheet{}.after(b, 1)
	b.edges["7"] = []completeness.Statement{marked("pc", 3)}
	edit := before.after(b, 1).periods.EditOf(before.periods)
	if len(edit.Delete) != 1 || len(edit.Insert) != 2 || edit.Insert[0].Edge != "7" {
		t.Errorf("the edit is %v", edit)
	}
}
