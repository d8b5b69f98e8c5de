package scenario_test

import (
	"testing"
	"time"
)

func TestPositionAndBacklogAddUpAfterAPowerCut(t *testing.T) {
	runRetailer(t, []string{"hub"}, func(r *retailer) {
		pc := r.open("store-1")
		for range 4 {
			for range 20 {
				r.sell(pc, "store-1")
				time.Sleep(300 * time.Millisecond)
			}
			r.Net.Partition([]string{pc.Name}, []string{"hub"})
			r.sell(pc, "store-1")
			pc.PowerCut()
			pc.Start()
			time.Sleep(time.Second)
			if x := pc.Node().Status().Hub.Exports[0]; x.Through+x.LagMsgs != x.Last || x.LagMsgs < 5 {
				r.T.Errorf("hub has %d of %d, %d behind", x.Through, x.Last, x.LagMsgs)
			}
			r.Net.Heal()
			time.Sleep(time.Minute)
		}
	})
}
