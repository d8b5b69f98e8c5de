package sites

import (
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
)

func TestSiteRefusesARuleOnItsEdgesReadings(t *testing.T) {
	for name, own := range map[string]int{"an edge creates the stream": 0, "an edge joins a running rule": 1} {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				plant, rights := w.Hubs("", "plant")[0], exporting("SALES")
				rights.Exports[0].Reduce = "every=10s"
				w.join(plant, w.office, "plant", rights)
				if own > 0 {
					w.newStream(plant, "SALES", "own")
					w.Must("publish", errorOf(w.js(plant).Publish("own", []byte("1"))))
					w.awaitMessages(own)
					w.wantPeriod("complete")
				}
				gateway := w.addPlainGateway("gw", plant, plan.ExportSettings{})
				w.Await("publish", func() error { return errorOf(w.js(gateway).Publish("pos.temp", []byte("21"))) })
				w.wantCheck(plant, "edges fill stream SALES")
				w.wantCheck(w.office, "edges fill stream SALES")
				until := time.Now()
				time.Sleep(time.Minute)
				if period, got := w.period(until), w.stored(); period != "waiting" || len(got) != own {
					w.T.Fatalf("the period is %s, and head office has %q", period, got)
				}

				w.Must("remove the rule", w.office.Set("plant", registry.Edit{Entries: exporting("SALES"), Reduce: new("")}))
				w.shows("the reading at head office", "21", func() any { return w.stored() })
				w.wantCheck(plant, "[]")
			})
		})
	}
}
