package main

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// A backlog that waits for its schedule does not shrink, but it will leave.
func TestPausedExportInTheTable(t *testing.T) {
	x := &fleet.Export{Stream: "LOGS", To: "LOGS", Waiting: 5, Comes: 1, Paused: "its schedule is 22:00-06:00"}
	if cells := exportCells(time.Now(), &fleet.Edge{Online: true}, x); !strings.Contains(cells, "\tpaused\t") {
		t.Errorf("the cells are %q", cells)
	}
}

func TestImportTableShowsWhatDevicesLack(t *testing.T) {
	for code, text := range map[health.Code]string{health.MQTTWaiting: "absent MQTT clients", health.DeliveryLost: "has lost messages"} {
		for stream, want := range map[string]bool{"ORDERS": true, "KV_PRICES": false} {
			var e fleet.Edge
			e.Imports, e.Conditions = []fleet.Import{{Stream: stream, Current: true}}, health.List{code.Plain()}
			e.Reported = &fleet.Reported{Conditions: e.Conditions}
			var out strings.Builder
			if err := writeImports(&out, time.Now(), []fleet.Edge{e}, stream); err != nil || strings.Contains(out.String(), text) != want {
				t.Errorf("with %s, the table is %q, %v", code, out.String(), err)
			}
		}
	}
}

func TestScreenTableGivesEqualAdviceOnce(t *testing.T) {
	r := &fleet.Report{}
	for _, advice := range []string{"Resend.", "Call.", "Call.", "Call.", "", "", "Call."} {
		r.Edges = append(r.Edges, fleet.Edge{Name: "shop", Advice: advice})
	}
	var out strings.Builder
	if err := writeScreenTable(&out, r, r.Edges); err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(out.String()) {
		first, _, _ := strings.Cut(strings.TrimSpace(line), "  ")
		got = append(got, first)
	}
	const want = "EDGE|shop|Resend.|shop|Call. The same goes for the next 2 edges.|shop|shop|shop|shop|shop|Call."
	if strings.Join(got, "|") != want {
		t.Error(&out)
	}
}
