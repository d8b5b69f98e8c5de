//go:build linux

package main

import (
	"petiole/test/faults/rig"
	"petiole/test/faults/rig/tiers"
)

// killEachTier kills the gateways, the plant and head office in turn.
func killEachTier(w *world) {
	w.StartOffice(w.programs.Hub)
	plant := w.StartHub("hull", w.programs.Hub, 1)
	w.Run(plant, "join", w.Invite(plant))
	for _, name := range []string{"press", "oven"} {
		w.OpenTill(tiers.Below(plant, name), w.AddGateway(plant, w.programs.Edge, name, "--duplicate-window", "1h").EdgeURL())
	}
	for range w.rounds {
		for _, gateway := range plant.Shops {
			w.Sell()
			w.AwaitRows() // both links carry sales at the kill
			gateway.Edge.Kill()
			w.Must(gateway.StartEdge())
		}
		for _, hub := range []*rig.Region{plant, w.Office} {
			w.Sell()
			w.AwaitRows()
			hub.Nodes[0].Kill()
			w.Sell()
			w.Must(hub.Start(hub.Nodes...))
			w.AwaitComplete()
		}
	}
	w.finish(plant)
}
