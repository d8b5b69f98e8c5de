package link

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"petiole/internal/fleet"
	"petiole/sync/frame"
)

// What an export's backlog is told as, step by step.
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
		{30, 20, false}, // each arrives after a while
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

func TestTeller(t *testing.T) {
	now := time.Now()
	var tell teller
	self := func(disk fleet.Disk, errs ...string) *report {
		r := &report{Disk: &disk, Clock: now}
		for _, e := range errs {
			r.Errors = append(r.Errors, fleet.Error{Text: e})
		}
		return r
	}
	export := func(x fleet.Export) *report { return &report{Export: 1, Is: &x} }
	disk := fleet.Disk{Free: 1000, Size: 4000}
	for i, s := range []struct {
		after time.Duration
		along bool
		state []*report
		want  int
	}{
		{0, false, []*report{self(disk), export(fleet.Export{Stream: "A"})}, 2},
		{time.Hour / 2, true, []*report{self(disk), export(fleet.Export{Stream: "A"})}, 0},
		{time.Minute, false, []*report{self(fleet.Disk{Free: 900, Size: 4000}), export(fleet.Export{Stream: "A"})}, 0},
		{time.Minute, true, []*report{self(fleet.Disk{Free: 990, Size: 4000}), export(fleet.Export{Stream: "A"})}, 0},
		{time.Minute, true, []*report{self(fleet.Disk{Free: 900, Size: 4000}), export(fleet.Export{Stream: "A"})}, 1},
		{time.Minute, false, []*report{self(fleet.Disk{Free: 800, Size: 4000}), export(fleet.Export{Stream: "A", Waiting: 1})}, 2},
		{time.Second / 2, false, []*report{self(disk, "x"), export(fleet.Export{Stream: "A", Waiting: 2})}, 0}, // too soon
		{time.Second, false, []*report{self(disk, "x"), export(fleet.Export{Stream: "A", Waiting: 3000})}, 2},
		{time.Minute, false, []*report{self(disk, "x"), export(fleet.Export{Stream: "A", Waiting: 3001})}, 0},
		{time.Minute, false, []*report{self(disk, "x"), export(fleet.Export{Stream: "A", Waiting: 3001, Error: "refused"})}, 1},
		{2 * time.Hour, true, []*report{self(disk, "x"), export(fleet.Export{Stream: "A", Waiting: 3001, Error: "refused"})}, 1}, // the clock
	} {
		now = now.Add(s.after)
		if s.state[0].Clock = now; len(tell.next(now, s.state, s.along)) != s.want {
			t.Errorf("step %d: want %d documents", i, s.want)
		}
	}
	if now = now.Add(time.Minute); len(tell.next(now, []*report{self(disk, "x")}, true)) != 0 {
		t.Error("told again without a change")
	}
	set := self(disk, "x")
	set.Clock = now.Round(0).Add(time.Hour) // somebody has set it
	if len(tell.next(now, []*report{set}, true)) != 1 {
		t.Error("a clock that was set is not told")
	}
}

// Texts of edges stay as they are, but for what a terminal or a reader would be misled by.
func TestReadable(t *testing.T) {
	long := "x" + strings.Repeat("Köln, größer als я ", 20)
	if got := readable(long); got != long {
		t.Errorf("%q", got)
	}
	if got := bounded(long); !utf8.ValidString(got) || len(got) > maxErrorText || !strings.Contains(got, "…") {
		t.Errorf("%q", got)
	}
	if got := printable(strings.Repeat("x", 127) + "ö"); got != strings.Repeat("x", 127) {
		t.Errorf("%q", got)
	}
	if got := printable("\x1b[2J\u009b2J\u202eabc\xff\u200d कि"); got != "?[2J?2J?abc?\u200d कि" {
		t.Errorf("%q", got)
	}
}

// Whatever is long in a report, it fits.
func TestReportFits(t *testing.T) {
	long := strings.Repeat("<", 255)
	x := fleet.Export{Stream: long, To: "SALES", Error: strings.Repeat("\x01", maxErrorText)}
	for range 200 {
		x.Subjects = append(x.Subjects, long)
	}
	b := (&report{Export: 1, Is: &x}).encode()
	var got report
	if err := json.Unmarshal(b, &got); err != nil || got.Is.To != "SALES" || len(b) > frame.MaxReport {
		t.Errorf("%d octets, %v: %.200s", len(b), err, b)
	}
}

// The hub knows within seconds what waits at an edge, and why.
func TestReportArrives(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.sink.mu.Lock()
		r.sink.fail = &frame.Error{Code: frame.CodeStorage, Text: "stream PLANT is full: raise its limits"}
		r.sink.mu.Unlock()
		r.edge(t, r.url(), func(o *EdgeOptions) {
			o.Disk = func() fleet.Disk { return fleet.Disk{Free: 5 << 30, Size: 8 << 30} }
		})
		var e fleet.Edge
		find := func(ok func() bool) func() bool {
			return func() bool {
				if all := r.hub.Fleet(time.Now()); len(all) == 1 {
					e = all[0]
					return len(e.Exports) == 1 && ok()
				}
				return false
			}
		}
		until(t, "the edge to tell of itself", find(func() bool { return e.Disk.Size == 8<<30 }))
		if e.Disk.Free != 5<<30 || e.Exports[0].Waiting != 0 || e.Clock.Abs() > 10*time.Second || e.Name != "edge1" {
			t.Errorf("%+v", e)
		}
		r.stream.addN(500, 10)
		began := time.Now()
		until(t, "the backlog at the hub", find(func() bool { return e.Exports[0].Waiting == 500 && e.Exports[0].Error != "" }))
		t.Logf("after %v", time.Since(began).Round(time.Millisecond))
		if x := e.Exports[0]; x.To != "PLANT" || x.Stream != "READINGS" || began.Sub(x.Oldest).Abs() > 10*time.Second || x.WaitingBytes == 0 ||
			!strings.Contains(x.Error, "raise its limits") || len(e.Errors) == 0 {
			t.Errorf("%+v, %+v", x, e.Errors)
		}
		r.sink.mu.Lock()
		r.sink.fail = nil
		r.sink.mu.Unlock()
		until(t, "all to have arrived", find(func() bool { return e.Exports[0].Waiting == 0 && e.Exports[0].Error == "" }))
	})
}

// Of an edge that tells nothing, the hub knows what it had when it came.
func TestOlderEdge(t *testing.T) {
	in := &intake{o: frame.Offer{Stream: "A", To: "B", First: 11, Last: 100}}
	var e fleet.Edge
	in.describe(time.Now(), &e)
	if len(e.Exports) != 1 || e.Exports[0].Waiting != 90 {
		t.Errorf("%+v", e)
	}
	in.pos.Through = 100
	e = fleet.Edge{}
	if in.describe(time.Now(), &e); e.Exports[0].Waiting != 0 {
		t.Errorf("%+v", e)
	}
}
