package sites

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/periods"
	"petiole/internal/fleet/completeness"
	"petiole/test/scenario"
)

// reuseID sends a new sale with the ID of the first. Its moment must become a gap, without ever being complete.
func (w *world) reuseID(m *scenario.Machine) {
	w.T.Helper()
	if ack, err := w.js(m).Publish("pos.sale", []byte("another"), nats.MsgId(w.sold[0])); err != nil || !ack.Duplicate {
		w.T.Fatalf("%+v, %v", ack, err)
	}
	moment := completeness.Interval{Since: time.Now().Add(-time.Millisecond), Until: time.Now()}
	w.shows("the period", "[gap reused_id 1]", func() any {
		var r completeness.Report
		w.Must("hub reconcile", w.office.Do(completeness.ReportCommand, completeness.Request{AtHub: true, Fresh: true, Interval: moment}, &r))
		for _, p := range r.Blocks[0].Shops[0].Periods {
			switch {
			case !p.Overlaps(moment):
			case p.State == completeness.Complete:
				w.T.Fatal("a mark has overtaken the count")
			case p.Missing != nil:
				return []any{p.State, p.Cause, *p.Missing}
			}
		}
		return "no gap"
	})
}

func (w *world) closeGaps(hub *scenario.Machine) {
	w.T.Helper()
	w.Must("close", hub.Do(periods.CloseCommand, periods.CloseRequest{Reason: "keyed in"}, &periods.CloseResult{}))
}

func TestReusedIDsAtASite(t *testing.T) {
	for name, nodes := range map[string][]string{"single": {"a"}, "cluster": {"a", "b", "c"}} {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				s := w.addShop(nats.StreamConfig{Retention: nats.WorkQueuePolicy}, nodes...)
				s.sell(s.nodes[0], 1)
				s.wantSales()
				s.Must("purge", s.js(s.nodes[0]).PurgeStream("SALES"))
				s.Must("repeat", errorOf(s.js(s.nodes[0]).Publish("pos.sale", []byte(s.sold[0]), nats.MsgId(s.sold[0]))))
				s.wantWhole()
				for _, m := range s.nodes {
					if len(nodes) > 1 {
						s.lead(m, "SALES")
					}
					quiesce()
					s.reuseID(m)
					s.wantCheck(s.office, "export_reused_id")
					s.closeGaps(s.office)
					s.wantPeriod("closed")
					s.wantCheck(s.office, "[]")
					s.wantCheck(m, "[]")
				}
			})
		})
	}
}

func TestReusedIDsBelowASite(t *testing.T) {
	run(t, func(w *world) {
		plant, gateway := w.Hubs("", "plant")[0], w.Edge("", "gw")
		w.newStream(gateway, "POS", "pos.>")
		w.join(plant, w.office, "plant", exporting("SALES"))
		w.join(gateway, plant, "gw", exporting("POS"))
		w.sell(gateway, 1)
		w.wantSales()
		w.wantPeriod("complete")
		w.reuseID(gateway)
		w.wantCheck(plant, "export_reused_id")
		w.wantCheck(w.office, "edges_below")

		plant.Stop() // one closure must end both kinds of alarm
		w.sell(gateway, 1)
		w.Must("purge", w.js(gateway).PurgeStream("POS"))
		plant.Start()
		w.wantCheck(plant, "export_lost")
		w.closeGaps(plant)
		w.wantPeriod("closed")
		w.wantCheck(plant, "[]")
	})
}
