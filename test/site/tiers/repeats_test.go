package tiers

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet/plan"
	"petiole/internal/health"
	"petiole/test/site"
)

// awaitMessages waits until the stream of head office has n messages.
func (w *world) awaitMessages(n int) {
	w.T.Helper()
	w.shows("the messages at head office", fmt.Sprint([]int{n}), func() any { return []int{len(w.stored())} })
}

// wantRepeats waits for the alarm at head office, and ends it there for the site too.
func (w *world) wantRepeats(nodes ...*site.Machine) {
	w.T.Helper()
	w.wantCheck(w.office, string(health.SiteRepeats))
	w.Must("acknowledge", w.office.AckEdges("*", health.SiteRepeats))
	for _, m := range append(nodes, w.office) {
		w.shows("the alarm at "+m.Name, "false", func() any {
			st, err := m.Status()
			w.Must("status", err)
			return st.Conditions.Failing().Has(health.SiteRepeats)
		})
	}
}

func TestRestoredSiteReportsEachRefill(t *testing.T) {
	run(t, func(w *world) {
		plant, keep := w.Hubs("", "plant")[0], plan.ExportSettings{Keep: "7d"}
		w.join(plant, w.office, "plant", exporting("SALES"))
		early, late := w.addPlainGateway("early", plant, keep), w.addPlainGateway("late", plant, keep)
		w.sell(early, 1)
		w.wantSales()
		backup, err := plant.Backup()
		w.Must("back up", err)
		plant.PowerCut()
		plant.Start()
		w.sell(early, 1)
		w.sell(late, 1)
		w.wantPeriod("complete")
		w.wantCheck(plant, "[]")

		late.Stop()
		plant.Kill()
		plant.Restore(backup)
		plant.Start()
		w.awaitMessages(4)
		w.wantCheck(plant, "edges resend messages to stream SALES")
		w.wantRepeats(plant)
		late.Start()
		w.awaitMessages(5)
		w.wantRepeats(plant)
	})
}

func TestSiteReportsTheRefillOfADeletedStream(t *testing.T) {
	for _, names := range [][]string{{"plant"}, {"a", "b", "c"}} {
		run(t, func(w *world) {
			nodes := w.Hubs("", names...)
			w.Await("add SALES", func() error {
				return errorOf(w.js(nodes[0]).AddStream(&nats.StreamConfig{Name: "SALES", Replicas: len(nodes)}))
			})
			w.sell(w.addPlainGateway("gw", nodes[0], plan.ExportSettings{Keep: "7d"}), 2)
			w.join(nodes[0], w.office, "plant", exporting("SALES"))
			w.wantPeriod("complete")
			w.wantCheck(w.office, "[]")

			w.Must("delete SALES", w.js(nodes[0]).DeleteStream("SALES"))
			w.awaitMessages(4)
			w.wantRepeats(nodes...)
		})
	}
}
