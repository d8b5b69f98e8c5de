package tracker

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

// The hub shows a loss for a day, also if a restore or a replacement makes the edge forget it.
func TestRememberedLosses(t *testing.T) {
	for _, replaced := range []bool{false, true} {
		for _, imports := range [][]fleet.Import{nil, {{Stream: "JOBS", Current: true}}} {
			before := edge("shop", 0)
			before.MQTTLoss, before.Imports = &fleet.MQTTLoss{Msgs: 14, Last: noon}, []fleet.Import{{Stream: "JOBS", Lost: 5}}
			e := new(entry)
			e.observe(noon, &before)
			if replaced {
				former := e
				e = &entry{edge: edge("shop", 0)}
				e.inherit(noon, former)
			}
			for _, after := range []time.Duration{time.Second, time.Minute, 23 * time.Hour, 25 * time.Hour} {
				is := edge("shop", 0)
				is.Imports, is.Connected = imports, noon.Add(time.Second)
				e.observe(noon.Add(after), &is)
				im := e.edge.Import("JOBS")
				jobs, mqtt := im != nil && im.Lost == 5, e.edge.MQTTLoss != nil && e.edge.MQTTLoss.Msgs == 14
				if want := after < 24*time.Hour; jobs != want || mqtt != want {
					t.Errorf("replaced %v, after %v: the imports are %+v, and MQTT has lost %+v", replaced, after, e.edge.Imports, e.edge.MQTTLoss)
				}
			}
		}
	}
}

// A corrected filter takes its loss back at the hub too.
func TestWithdrawnLoss(t *testing.T) {
	var e entry
	for _, reported := range []uint64{5, 8, 3, 0} {
		is := edge("shop", 0)
		is.Imports = []fleet.Import{{Stream: "JOBS", Lost: reported}}
		e.observe(noon, &is)
		if im := e.edge.Import("JOBS"); im.Lost != reported || im.LostHeard.IsZero() != (reported == 0) {
			t.Errorf("the edge reports %d, and the hub shows %+v", reported, im)
		}
	}
}
