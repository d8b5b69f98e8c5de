package tracker

import (
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

func TestWithdrawnImportIsExcusedOnlyBriefly(t *testing.T) {
	var w withdrawals
	now, failing := time.Now(), []fleet.Import{{Stream: "A", Error: "a"}, {Stream: "B", Error: "b"}, {Stream: "OWN", Error: "o"}}
	for i, step := range []struct {
		after         time.Duration
		planned, want string
	}{{0, "A", "abo"}, {time.Hour, "B", "bo"}, {time.Second, "A", "ao"}, {importGrace, "A", "ao"}, {withdrawalGrace, "A", "abo"}} {
		now = now.Add(step.after)
		e := fleet.Edge{Imports: failing}
		w.excuse(now, &e, []plan.Import{{Stream: step.planned}})
		if got := e.Imports[0].Error + e.Imports[1].Error + e.Imports[2].Error; got != step.want {
			t.Errorf("step %d: got the errors %q, want %q", i, got, step.want)
		}
	}
}
