package regions

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/periods"
	"petiole/internal/fleet/completeness"
	"petiole/test/scenario"
)

// wantBooks waits until a node gives these states for all time up to now. Silent clusters follow them.
func (w *world) wantBooks(m *scenario.Machine, want string) {
	w.T.Helper()
	req := completeness.Request{AtHub: true, Fresh: true, Until: time.Now()}
	w.shows("the periods at "+m.Name, want, func() any {
		var r completeness.Report
		w.Must("hub reconcile", m.Do(completeness.ReportCommand, req, &r))
		var states []string
		for _, b := range r.Blocks {
			for _, s := range b.Shops {
				states = append(states, fmt.Sprint(s.Edge, " ", completeness.Worst(s.Periods, r.Interval)))
			}
		}
		return fmt.Sprint(states, slices.Collect(maps.Keys(r.Silent)))
	})
}

func TestBooksOfTwoRegions(t *testing.T) {
	run(t, 3, func(w *world) {
		leeds, bath := w.open(w.north, "leeds", "", shopRights()), w.open(w.south, "bath", "", shopRights())
		w.sell(3, leeds, bath)
		w.wantBooks(w.north.nodes[2], "[bath complete leeds complete] []")

		// A shop moves to the other region with a backlog.
		w.Must("revoke", w.north.Do(upkeep.RevokeCommand, "leeds", &upkeep.Revocation{}))
		w.sell(3, leeds)
		w.wantBooks(w.south.nodes[1], "[bath complete leeds gap] []")
		w.join(w.south, leeds.Machine, shopRights())
		w.wantBooks(w.north.nodes[1], "[bath complete leeds complete] []")
		w.wantRows()

		// Only its own cluster closes a gap, and the closure outlasts the tracker's node.
		bath.PowerCut()
		w.Must("revoke", w.south.Do(upkeep.RevokeCommand, "bath", &upkeep.Revocation{}))
		w.wantBooks(w.north.nodes[0], "[bath gap leeds complete] []")
		for i, m := range []*scenario.Machine{w.north.nodes[1], w.south.nodes[1]} {
			var done periods.CloseResult
			w.Must("close", m.Do(periods.CloseCommand, periods.CloseRequest{AtHub: true, Reason: "burnt"}, &done))
			want := []periods.CloseResult{{Elsewhere: []string{"south"}}, {Gaps: 1, From: done.From, Until: done.Until}}[i]
			if fmt.Sprint(done) != fmt.Sprint(want) {
				t.Fatalf("%s has done %+v", m.Name, done)
			}
		}
		w.south.nodes[0].PowerCut()
		w.wantBooks(w.south.nodes[2], "[bath closed leeds complete] []")

		w.cutGateway()
		time.Sleep(time.Second)
		w.wantBooks(w.south.nodes[2], "[bath closed leeds waiting] [north]")
	})
}
