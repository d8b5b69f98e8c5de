package report

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"petiole/internal/fleet"
	"petiole/sync/frame"
)

// At each observation the gauge decides whether the export is falling behind.
func TestGauge(t *testing.T) {
	var g gauge
	now := time.Now()
	step := func(last, through uint64) bool {
		now = now.Add(time.Second)
		g.step(now, last, through, 2)
		return g.behind
	}
	for i, s := range []struct {
		last, through uint64
		behind        bool
	}{
		{10, 0, false},
		{20, 10, false},
		{30, 20, false}, // the hub lags, but acknowledges each message in time
		{40, 20, false},
		{50, 20, true},
		{50, 45, false},
		{50, 50, false},
		{1000, 50, false},
		{1000, 60, false},
		{1000, 70, true},
		{2000, 900, true},
		{2000, 1000, false},
	} {
		if got := step(s.last, s.through); got != s.behind {
			t.Errorf("step %d, %d of %d: behind is %v", i, s.through, s.last, got)
		}
	}
}

func TestReporter(t *testing.T) {
	now := time.Now()
	var rep reporter
	self := func(disk fleet.Disk, errs ...string) *document {
		r := &document{Disk: &disk, Clock: now}
		for _, e := range errs {
			r.Errors = append(r.Errors, fleet.Error{Text: e})
		}
		return r
	}
	export := func(x fleet.Export) *document { return &document{Export: 1, Status: &x} }
	disk := fleet.Disk{Free: 1000, Size: 4000}
	for i, s := range []struct {
		after time.Duration
		along bool
		state []*document
		want  int
	}{
		{0, false, []*document{self(disk), export(fleet.Export{Stream: "A"})}, 2},
		{time.Hour / 2, true, []*document{self(disk), export(fleet.Export{Stream: "A"})}, 0},
		{time.Minute, false, []*document{self(fleet.Disk{Free: 900, Size: 4000}), export(fleet.Export{Stream: "A"})}, 0},
		{time.Minute, true, []*document{self(fleet.Disk{Free: 990, Size: 4000}), export(fleet.Export{Stream: "A"})}, 0},
		{time.Minute, true, []*document{self(fleet.Disk{Free: 900, Size: 4000}), export(fleet.Export{Stream: "A"})}, 1},
		{time.Minute, false, []*document{self(fleet.Disk{Free: 800, Size: 4000}), export(fleet.Export{Stream: "A", Waiting: 1})}, 2},
		{time.Second / 2, false, []*document{self(disk, "x"), export(fleet.Export{Stream: "A", Waiting: 2})}, 0}, // not sent: too soon after the previous report
		{time.Second, false, []*document{self(disk, "x"), export(fleet.Export{Stream: "A", Waiting: 3000})}, 2},
		{time.Minute, false, []*document{self(disk, "x"), export(fleet.Export{Stream: "A", Waiting: 3001})}, 0},
		{time.Minute, false, []*document{self(disk, "x"), export(fleet.Export{Stream: "A", Waiting: 3001, Error: "refused"})}, 1},
		{2 * time.Hour, true, []*document{self(disk, "x"), export(fleet.Export{Stream: "A", Waiting: 3001, Error: "refused"})}, 1}, // sent because the edge's clock is due to be reported again
	} {
		now = now.Add(s.after)
		if s.state[0].Clock = now; len(rep.next(now, s.state, s.along)) != s.want {
			t.Errorf("step %d: want %d documents", i, s.want)
		}
	}
	if now = now.Add(time.Minute); len(rep.next(now, []*document{self(disk, "x")}, true)) != 0 {
		t.Error("told again without a change")
	}
	set := self(disk, "x")
	set.Clock = now.Round(0).Add(time.Hour) // the wall clock was set
	if len(rep.next(now, []*document{set}, true)) != 1 {
		t.Error("a clock that was set is not told")
	}
}

// An export's progress triggers no report, because the hub itself counts what it stores. A loss is
// reported at once.
func TestLedgerChange(t *testing.T) {
	now := time.Now()
	state := func(stored, sending, dropped uint64) *document {
		l := fleet.Ledger{Stored: stored}
		l.Lost[fleet.Dropped].Add(dropped, now)
		r := &document{Export: 1, Status: &fleet.Export{}, Sending: &sending}
		r.Status.SetLedger(l)
		return r
	}
	for name, c := range map[string]struct {
		was, is *document
		want    int
	}{
		"idle":           {state(5, 5, 3), state(5, 5, 3), unchanged},
		"progress":       {state(15, 5, 0), state(1010, 1000, 0), unchanged},
		"another stream": {state(15, 5, 0), state(15, 0, 0), urgent},
		"a first loss":   {state(5, 5, 0), state(5, 5, 1), urgent},
		"one more loss":  {state(5, 5, 1000), state(5, 5, 1001), minor},
	} {
		if got := c.is.changeSince(c.was); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}

// A report with long fields is shortened until it fits.
func TestReportFits(t *testing.T) {
	long := strings.Repeat("<", 255)
	x := fleet.Export{Stream: long, To: "SALES", Error: strings.Repeat("\x01", maxErrorText)}
	for range 200 {
		x.Subjects = append(x.Subjects, long)
	}
	b := (&document{Export: 1, Status: &x}).encode()
	var got document
	if err := got.unmarshal(b); err != nil || got.Status.To != "SALES" || len(b) > frame.MaxReport {
		t.Errorf("%d bytes, %v: %.200s", len(b), err, b)
	}
}

func TestErrorTextIsBounded(t *testing.T) {
	got := bounded("x" + strings.Repeat("Köln, größer als я ", 20))
	if !utf8.ValidString(got) || len(got) > maxErrorText || !strings.Contains(got, "…") {
		t.Errorf("%q", got)
	}
}

func TestEdgeCannotWriteTheHubsFields(t *testing.T) {
	want := fleet.Export{Stream: "S", To: "SALES", Waiting: 3}
	forged := want
	forged.ExportRecord = fleet.ExportRecord{Carried: &fleet.Ledger{Stored: 9}, Held: 1, Missing: 2, Accepted: true}
	forged.Rejected, forged.Charged = 4, 5
	b, err := json.Marshal(map[string]any{"n": 1, "export": forged})
	if err != nil {
		t.Fatal(err)
	}
	var got document
	if err := got.unmarshal(b); err != nil || !reflect.DeepEqual(got.Status, &want) {
		t.Errorf("%s is read as %+v (%v)", b, got.Status, err)
	}
}
