package main

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"petiole/cmd/internal/cli"
	"petiole/internal/fleet"
)

var then = time.Date(2026, 3, 10, 14, 32, 0, 0, time.UTC)

func report(edges ...fleet.Edge) *fleet.Report {
	r := &fleet.Report{Time: then, Hub: fleet.Hub{Started: then.Add(-time.Hour)}, Edges: edges}
	r.Judge()
	return r
}

func TestTable(t *testing.T) {
	ago := func(d time.Duration) time.Time { return then.Add(-d) }
	r := report(
		fleet.Edge{
			Name: "store-1", Online: true, Version: "1.2", Address: "192.0.2.1:4711", RTT: 41 * time.Millisecond,
			Exports: []fleet.Export{{Stream: "SALES", To: "SALES", Comes: 2, Leaves: 2}},
			Disk:    fleet.Disk{Free: 5 << 30},
		},
		fleet.Edge{
			Name: "store-2", Online: true, Transport: "tcp", Version: "1.2", Address: "192.0.2.2:4711", RTT: 80 * time.Millisecond,
			Exports: []fleet.Export{
				{Stream: "POS", Subjects: []string{"pos.>"}, To: "SALES", Waiting: 1200, WaitingBytes: 4096, Oldest: ago(time.Hour), Comes: 1, Leaves: 11, Error: "it is sealed"},
				{Stream: "STOCK", To: "STOCK", Error: "the hub's stream is full"},
			},
			Disk:  fleet.Disk{Free: 1 << 30},
			Clock: 3 * time.Minute, Errors: []fleet.Error{{Time: ago(5 * time.Minute), Text: "the network is down"}},
		},
		fleet.Edge{Name: "store-3", Seen: ago(9 * time.Hour), Exports: []fleet.Export{{Stream: "SALES", To: "SALES", Waiting: 7, Lost: 1000}}, Disk: fleet.Disk{Free: -1}},
	)
	var b strings.Builder
	if err := writeEdges(&b, r, selection{}); err != nil {
		t.Fatal(err)
	}
	want := `
1 silent, 1 behind, 1 in step
EDGE     STATE       EXPORT          BEHIND           OLDEST  RATE  LEFT   LOST   DISK FREE  CLOCK   LINK  ROUND TRIP  VERSION  ADDRESS         LAST MESSAGE  TO DO
store-3  silent 9 h  SALES           7                -       -     -      1,000  -          -       -     -           -        -               -             Raise the limit for SALES: 1,000 messages have been dropped. Let the publishers send their journals again.
                                                                                                                                                              Call the shop: are the router and the machine switched on?
store-2  behind 1 h  pos.> to SALES  1,200 (4.0 KiB)  1 h     11/s  2 min  -      1.0 GiB    +3 min  TCP   80ms        1.2      192.0.2.2:4711  -             Look at the export to SALES: it is sealed.
                     STOCK           -                -       -     -      -
                                                                                                                                                              Look at the export to STOCK: the hub's stream is full.
                                                                                                                                                              Switch on time synchronisation there: its clock is 3 min ahead.
                                                                                                                                                              5 min ago: the network is down
store-1  in step     SALES           -                -       2/s   -      -      5.0 GiB    -       -     41ms        1.2      192.0.2.1:4711  -             -
`
	if got := "\n" + b.String(); got != want {
		t.Errorf("got:%s\nwant:%s", got, want)
	}
	b.Reset()
	err := cli.Fit(&b, func(w io.Writer) error { return writeEdges(w, r, selection{brief: true}) })
	want = `
1 silent, 1 behind, 1 in step
EDGE     STATE       WAITING     LAST MESSAGE  VERSION
store-3  silent 9 h  at least 7  -             -
  Messages were lost. Raise the limit for SALES: 1,000 messages have been dropped. Let the
    publishers send their journals again.
  The edge is not linked. Call the shop: are the router and the machine switched on?
store-2  behind 1 h  1,200       -             1.2
`
	if got := "\n" + b.String(); err != nil || !strings.HasPrefix(got, want) {
		t.Errorf("at a terminal: %v%s\nwant:%s", err, got, want)
	}
	for which, want := range map[selection]string{
		{behind: true}: "store-2", {offline: true}: "store-3", {behind: true, offline: true}: "store-3 store-2", {}: "store-3 store-2 store-1",
	} {
		var names []string
		for _, e := range which.of(r.Edges) {
			names = append(names, e.Name)
		}
		if strings.Join(names, " ") != want {
			t.Errorf("%+v: %v, want %s", which, names, want)
		}
	}
	if got := summary(nil); !strings.Contains(got, "hub invite") {
		t.Error(got)
	}
}

func TestTableShowsTheRollout(t *testing.T) {
	r := report(fleet.Edge{Name: "a", Version: "0.5.0"}, fleet.Edge{Name: "b", Version: "0.4.0", Upgrade: &fleet.Upgrade{State: fleet.UpgradeTrying}})
	r.Rollout = &fleet.Rollout{Version: "0.5.0", Pattern: "*", State: fleet.RolloutStopped}
	r.Rollout.Add(fleet.RolloutEdge{Name: "a", State: fleet.UpgradeDone})
	r.Rollout.Add(fleet.RolloutEdge{Name: "b", State: fleet.UpgradeFailed})
	var b strings.Builder
	err := writeEdges(&b, r, selection{})
	for _, want := range []string{"upgrade to 0.5.0 for *: stopped; 1 done, 1 failed\n", "  0.5.0  ", "  0.4.0 (0.5.0 failed)  "} {
		if err != nil || !strings.Contains(b.String(), want) {
			t.Errorf("no %q in:\n%s%v", want, b.String(), err)
		}
	}
}

// A table with thousands of edges is printed quickly.
func TestLargeTable(t *testing.T) {
	var edges []fleet.Edge
	for i := range 2000 {
		edges = append(edges, fleet.Edge{Name: fmt.Sprint("store-", i), Online: i%3 > 0, Seen: then})
	}
	var b strings.Builder
	if err := writeEdges(&b, report(edges...), selection{}); err != nil || strings.Count(b.String(), "\n") != 2002 {
		t.Errorf("%d lines, %v", strings.Count(b.String(), "\n"), err)
	}
}

func TestRateHasNoExponent(t *testing.T) {
	for rate, want := range map[float64]string{2.5: "\t2.5/s", 999.9: "\t999/s", 12345: "\t12,345/s"} {
		if got := exportCells(time.Now(), &fleet.Edge{Online: true}, &fleet.Export{Leaves: rate}); !strings.Contains(got, want) {
			t.Errorf("%v a second: %q, want %q in it", rate, got, want)
		}
	}
}

func TestSilentEdgeHidesTheErrorOfAnEarlierLink(t *testing.T) {
	connected := then.Add(-time.Hour)
	for after, want := range map[time.Duration]int{-time.Second: 0, time.Second: 1} {
		e := fleet.Edge{
			Name: "york", Connected: connected, Seen: connected.Add(time.Minute),
			Errors: []fleet.Error{{Time: connected.Add(after), Text: "the hub is shutting down"}},
		}
		if lines := furtherLines(then, &report(e).Edges[0]); len(lines) != want {
			t.Errorf("an error %v after the link began: %q", after, lines)
		}
	}
}
