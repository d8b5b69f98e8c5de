package regions

import (
	"fmt"
	"testing"
	"time"

	"petiole/internal/fleet/completeness"
)

func TestSinkHasThePeriodsOfBothRegions(t *testing.T) {
	run(t, 1, func(w *world) {
		oslo, rome := w.open(w.north, "oslo", "", shopRights()), w.open(w.south, "rome", "", shopRights())
		sellAndAsk := func(at *region, want string, lacking int) {
			t.Helper()
			w.sell(1, oslo, rome)
			time.Sleep(time.Second)
			req := completeness.Request{Sink: "SALES", Until: time.Now(), Fresh: true}
			w.shows("the periods", "["+want+"]", func() any {
				var r completeness.Report
				w.Must("reconcile", at.Do(completeness.ReportCommand, req, &r))
				var states []string
				for _, b := range r.Blocks {
					for _, shop := range b.Shops {
						states = append(states, fmt.Sprint(shop.Edge, " ", completeness.Worst(shop.Periods, r.Interval), b.Problem))
					}
				}
				return states
			})
			if got := len(w.rows()); got != len(w.sold)-lacking {
				t.Fatalf("%d rows of %d sales", got, len(w.sold))
			}
		}
		sellAndAsk(w.south, "oslo complete rome complete", 0)
		w.cutGateway()
		sellAndAsk(w.north, "oslo complete rome waiting", 1)
		w.Net.Heal()
		sellAndAsk(w.north, "oslo complete rome complete", 0)
		w.move("SALES", w.south)
		sellAndAsk(w.north, "oslo complete rome complete", 0)
	})
}
