package sites

import (
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
)

func TestCorrectingAClustersPlanNeedsNoFlag(t *testing.T) {
	run(t, func(w *world) {
		node := w.Hubs("", "a", "b", "c")[0]
		w.Await("add SALES", func() error {
			return errorOf(w.js(node).AddStream(&nats.StreamConfig{Name: "SALES", Subjects: []string{"pos.>"}, Replicas: 3}))
		})
		ordinary := exporting("", "pos.>")
		ordinary.Exports[0].Except, ordinary.Imports = []string{"pos.test"}, []plan.Import{{Stream: "JOBS", Protect: plan.On}}
		w.applyFleet(ordinary, planning.Intent{})
		w.join(node, w.office, "york", registry.Rights{})
		w.wantCheck(w.office, "a cluster")
		w.applyFleet(exporting("SALES"), planning.Intent{})
		w.sell(node, 1)
		w.wantSales()
		w.wantCheck(w.office, "[]")
	})
}

// applyFleet gives all edges these rights.
func (w *world) applyFleet(rights registry.Rights, flags planning.Intent) {
	w.T.Helper()
	var request planning.FleetRequest
	var result planning.FleetResult
	request.Intent = flags
	request.Groups = []registry.Group{{Edges: []string{"*"}, Rights: rights}}
	if w.Must("apply", w.office.Do(planning.FleetApplyCommand, request, &result)); !result.Done {
		w.T.Fatalf("%+v", result)
	}
}
