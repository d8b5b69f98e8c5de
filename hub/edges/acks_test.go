package edges

import (
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/health"
)

func TestAckOutlastsTheEdgesUpgrade(t *testing.T) {
	var l fleet.Ledger
	l.Lost[fleet.Dropped].Add(5, noon)
	judged := func(e fleet.Edge) fleet.Verdict {
		r := fleet.Report{Time: noon, Edges: []fleet.Edge{e}}
		r.Judge()
		return r.Edges[0].Verdict
	}
	had := fleet.Edge{Online: true, Exports: []fleet.Export{{ExportReport: fleet.ExportReport{To: "SALES", Ledger: &l}}}, EdgeReport: fleet.EdgeReport{Clock: time.Minute}}
	had.Acks = judged(had).Conditions.Acks()
	for later, alarms := range map[time.Duration]bool{0: false, time.Second: true} {
		is := had
		is.Reported = &fleet.Reported{Conditions: health.List{health.ExportLost.Plain().Occurred(5, noon.Add(had.Clock+later))}}
		rememberAcks(&had, &is)
		if v := judged(is); v.Act != alarms {
			t.Errorf("a loss %v later: %+v", later, v)
		}
	}
}
