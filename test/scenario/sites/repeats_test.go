package sites

import (
	"fmt"
	"slices"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// awaitMessages waits until the stream of head office has n messages.
func (w *world) awaitMessages(n int) {
	w.T.Helper()
	w.shows("the messages at head office", fmt.Sprint([]int{n}), func() any { return []int{len(w.stored())} })
}

// wantRepeats waits for the alarm at head office, and ends it there for the site too.
func (w *world) wantRepeats(nodes ...*scenario.Machine) {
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

// wantSkipped waits until head office has counted the repeats, and the site's alarm has ended by itself. Head office
// must not show the alarm meanwhile.
func (w *world) wantSkipped(n uint64, nodes ...*scenario.Machine) {
	w.T.Helper()
	w.wantCheck(nodes[0], "edges resend messages to stream SALES")
	w.shows("the skipped repeats, and the site's alarm", fmt.Sprint([]any{n, false}), func() any {
		row := w.row()
		if row.Conditions.Failing().Has(health.SiteRepeats) {
			w.T.Fatalf("head office has %v", row.Conditions)
		}
		alarms := func(m *scenario.Machine) bool {
			st, err := m.Status()
			w.Must("status", err)
			return st.Conditions.Failing().Has(health.SiteRepeats)
		}
		return []any{row.Exports[0].Counts().Skipped, slices.ContainsFunc(nodes, alarms)}
	})
	w.wantSales()
}

func TestRestoredSiteDoublesNothing(t *testing.T) {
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
		w.wantSkipped(1, plant)
		w.sell(early, 1)
		w.wantSales()
		w.office.PowerCut()
		w.office.Start()
		quiesce()
		late.Start()
		w.wantSkipped(2, plant)
	})
}

func TestRefillOfADeletedStream(t *testing.T) {
	for _, names := range [][]string{{"plant"}, {"a", "b", "c"}} {
		run(t, func(w *world) {
			nodes := w.Hubs("", names...)
			w.Await("add SALES", func() error {
				return errorOf(w.js(nodes[0]).AddStream(&nats.StreamConfig{Name: "SALES", Replicas: len(nodes)}))
			})
			w.join(nodes[0], w.office, "plant", exporting("SALES"))
			w.sell(w.addPlainGateway("gw", nodes[0], plan.ExportSettings{Keep: "7d"}), 2)
			w.wantPeriod("complete")
			w.wantCheck(w.office, "[]")
			quiesce()

			w.Must("delete SALES", w.js(nodes[0]).DeleteStream("SALES"))
			w.wantSkipped(2, nodes...)

			// Head office cannot recognize what it no longer has, and a later refill does not hide that.
			quiesce()
			w.Must("purge", w.js(w.office).PurgeStream("SALES"))
			for range 2 {
				w.Must("delete SALES", w.js(nodes[0]).DeleteStream("SALES"))
				quiesce()
				quiesce()
				w.wantSales()
			}
			w.wantRepeats(nodes...)
		})
	}
}
