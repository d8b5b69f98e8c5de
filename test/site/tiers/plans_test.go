package tiers

import (
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/hub/commands/planning"
	"petiole/hub/devices"
	"petiole/internal/fleet/plan"
)

func TestCorrectingAClustersPlanNeedsNoFlag(t *testing.T) {
	run(t, func(w *world) {
		node := w.Hubs("", "a", "b", "c")[0]
		w.Await("add SALES", func() error {
			return errorOf(w.js(node).AddStream(&nats.StreamConfig{Name: "SALES", Subjects: []string{"pos.>"}, Replicas: 3}))
		})
		apply := func(rights devices.Rights) {
			var request planning.FleetRequest
			var result planning.FleetResult
			request.Groups = []devices.Group{{Edges: []string{"*"}, Rights: rights}}
			if w.Must("apply", w.office.Do(request.Command(planning.FleetApplyCommand), request, &result)); !result.Done {
				w.T.Fatalf("%+v", result)
			}
		}
		ordinary := exporting("", "pos.>")
		ordinary.Imports = []plan.Import{{Stream: "KV_PRICES", Protect: true}}
		apply(ordinary)
		w.join(node, w.office, "york", devices.Rights{})
		w.wantCheck(w.office, "a cluster")
		apply(exporting("SALES"))
		w.sell(node, 1)
		w.wantSales()
		w.wantCheck(w.office, "[]")
	})
}
