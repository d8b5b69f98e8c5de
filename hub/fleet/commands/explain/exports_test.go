package explain

import (
	"slices"
	"testing"

	"petiole/internal/fleet"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
	"petiole/sync/live"
)

// An export that fails or is paused has a step of its own, which says no.
func TestOnlyRunningExportCarries(t *testing.T) {
	for _, x := range []fleet.Export{{}, {Error: "sealed"}, {Paused: fleet.Exhausted}} {
		x.Subjects, x.To = []string{"pos.>"}, "SALES"
		p := fromExportedStream("edge shop", live.Crossing{Subject: "pos.1", Entry: "up pos.>"}, broker.Explanation{}, []fleet.Export{x})
		carries := slices.ContainsFunc(p.Steps, func(s admin.Step) bool { return s.To == "export to SALES" && s.Reached })
		if carries != (x.Error == "" && x.Paused == "") {
			t.Errorf("error %q, pause %q: %+v", x.Error, x.Paused, p.Steps)
		}
	}
}
