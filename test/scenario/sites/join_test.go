package sites

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// addPlant returns a single site, and a gateway below it.
func (w *world) addPlant() (plant, gateway *scenario.Machine) {
	plant, gateway = w.Hubs("", "plant")[0], w.Edge("", "gw")
	w.join(plant, w.office, "plant", exporting("SALES"))
	w.join(gateway, plant, "gw", exporting("", "pos.>"))
	return plant, gateway
}

func TestSalesCrossTwoLinks(t *testing.T) {
	run(t, func(w *world) {
		plant, gateway := w.addPlant()
		for _, m := range []*scenario.Machine{plant, w.office} {
			w.sell(gateway, 5)
			m.PowerCut()
			w.sell(gateway, 5)
			m.Start()
		}
		plant.Stop()
		plant.Start()
		w.wantSales()
		w.wantLedger(20, 0, 0)
		w.wantCheck(w.office, "[]")
		w.wantCheck(plant, "[]")
		w.office.Stop()
		w.wantCheck(plant, "link to head office")
	})
}

func TestEachLinkRestartsAlone(t *testing.T) {
	run(t, func(w *world) {
		plant, _ := w.addPlant()
		below, above := plant.Node().Status().Edges.Edges[0].Since, plant.Node().Uplink()
		w.Must("restart the uplink", w.office.Set("plant", registry.Edit{Entries: registry.Rights{Plan: plan.Plan{Exports: []plan.Export{{Subjects: []string{"temp.>"}, To: "TEMPS"}}}}}))
		w.Await("the new export", func() error { return errorOf(w.js(plant).Publish("temp.1", nil)) })
		w.Must("reload", plant.Reload())
		if now := plant.Node().Status().Edges.Edges[0].Since; !now.Equal(below) || plant.Node().Uplink() == above {
			w.T.Fatalf("the gateway is connected since %v, and was since %v", now, below)
		}
		above = plant.Node().Uplink()
		w.Must("restart the listener", plant.Node().RestartListener())
		if plant.Node().Uplink() != above {
			w.T.Fatal("the uplink has restarted with the listener")
		}
	})
}

func TestLeaveAndJoinAgain(t *testing.T) {
	for name, nodes := range map[string][]string{"single": {"a"}, "cluster": {"a", "b", "c"}} {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				s := w.addShop(nats.StreamConfig{Retention: nats.WorkQueuePolicy}, nodes...)
				m := s.holder()
				w.sell(m, 3)
				w.wantSales()
				quiesce() // the site gets head office's confirmation
				w.Cut(w.office, s.nodes...)
				w.sell(m, 2)
				w.wantError(m.Leave(false), "still wait for head office (2)")
				w.Must("leave", m.Leave(true))
				w.wantError(m.Leave(true), "has joined no other")
				for _, n := range s.nodes {
					w.shows("link and holds", "true []", func() any { return fmt.Sprint(n.Node().Uplink() == nil, s.replica(n).Holds()) })
					w.wantCheck(n, "[]")
				}
				w.Net.Heal()
				token, err := w.office.Replace("leeds")
				w.Must("invite again", err)
				w.Must("join again", s.nodes[0].Join(token))
				w.wantSales()
				w.wantLedger(5, 0, 0)
				w.wantPeriod("complete")
			})
		})
	}
}
