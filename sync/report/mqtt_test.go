package report

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
)

func TestMQTTLossFlagsTheEdgeForADay(t *testing.T) {
	now := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	for age, want := range map[time.Duration]fleet.State{time.Hour: fleet.Check, 25 * time.Hour: fleet.InStep} {
		loss := &fleet.MQTTLoss{Msgs: 40, Last: now.Add(-age), Cause: "queue_full"}
		if mqttChange(nil, loss) != urgent || mqttChange(loss, loss) != unchanged {
			t.Error("a new loss must be reported at once, and only once")
		}
		r := fleet.Report{Time: now, Edges: []fleet.Edge{{Name: "e", Online: true}}}
		addMQTTLoss(&r.Edges[0], loss, now)
		r.Judge()
		if v := r.Edges[0].Verdict; v.State != want || v.Act != strings.Contains(v.Advice, "40 acknowledged messages") {
			t.Errorf("after %v the verdict is %+v, want %s", age, v, want)
		}
	}
}
