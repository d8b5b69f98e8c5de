package transfer

import (
	"testing"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/exportdata"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

func TestExceptionsAreNoReadingsOfARule(t *testing.T) {
	whole := plan.Export{Subjects: []string{"plant.>"}, To: "PLANT", Reduce: "every=1m"}
	x := whole
	x.Except = []string{"plant.alarm.>"}
	for subject, want := range map[string]bool{"plant.temp": true, "plant.alarm.fire": false} {
		batch := &frame.Batch{Msgs: []exportdata.Msg{{Subject: subject}}}
		if got := (&Receiver{id: &auth.Identity{}}).hasReadings(x, &frame.Offer{Stream: "EXPORT_ALARMS", To: "ALARMS"}, batch); got != want {
			t.Errorf("%s: %v", subject, got)
		}
	}
	if x.RuleID() == whole.RuleID() {
		t.Error("the hub would not notice that an edge still has the exception")
	}
}
