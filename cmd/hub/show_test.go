package main

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
)

func TestLedgers(t *testing.T) {
	l := fleet.Ledger{Stored: 22300, Waiting: 7, Superseded: 2}
	l.Lost[fleet.HubRestored].Add(800, then.Add(-48*time.Hour))
	l.Lost[fleet.Dropped].Add(30, then.Add(-72*time.Hour))
	l.Lost[fleet.EdgeReplaced].Unknown = true
	l.Refused.Add(10, then.Add(-5*time.Minute))
	sales := fleet.Export{Stream: "EXPORT_SALES", Subjects: []string{"pos.>"}, To: "SALES", Epoch: 1, Oldest: then}
	sales.SetLedger(l)
	r := report(
		fleet.Edge{Name: "shop", ID: "U1", Online: true, Exports: []fleet.Export{sales}},
		fleet.Edge{Name: "shop", ID: "U2", Online: true, Exports: []fleet.Export{{Stream: "OLD", To: "OLD"}}},
	)
	r.Edges[0].Conditions[0].Text = "Advice."
	var b strings.Builder
	if err := writeEdges(&b, r, selection{}); err != nil || !strings.Contains(b.String(), "  at least 830  ") || !strings.Contains(b.String(), ", 10 refused\n") {
		t.Errorf("the table: %s%v", &b, err)
	}
	b.Reset()
	if err := writeLedgers(&b, r.Time, []shownEdge{{Edge: r.Edges[0]}, {Edge: r.Edges[1]}}); err != nil {
		t.Fatal(err)
	}
	want := `
shop (U1): to check
Advice. [export_refused]

pos.> to SALES
  acknowledged                          at least 23,137
  stored at the hub                     22,300
  waiting                               7
  lost                                  at least 830
    dropped by a limit at the edge      30               last 3 days ago
    missing since the hub was restored  800              last 2 days ago
    left on replaced hardware           unknown
  refused                               10               last 5 min ago
  superseded before they were sent      2

shop (U2): in step

OLD to OLD
  acknowledged       unknown
  stored at the hub  unknown
  waiting            0
  lost               unknown
  refused            unknown
`
	if got := "\n" + b.String(); got != want {
		t.Errorf("got:%s\nwant:%s", got, want)
	}
}

func TestShowContinuesBelowASite(t *testing.T) {
	var b strings.Builder
	writeBelow(&b, &fleet.Below{
		Edges: 12, States: map[fleet.State]int{fleet.InStep: 11, fleet.Silent: 1}, Waiting: 310, Lost: fleet.Count{Msgs: 37},
		Worst: []fleet.EdgeBelow{{Name: "gw-7", State: fleet.Silent}},
	})
	if b.String() != "\nits 12 edges       11 in step, 1 silent (gw-7)\n  waiting there    310\n  lost there       37\n" {
		t.Error(b.String())
	}
}
