package hub

import (
	"strings"
	"testing"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// A change of plan names the imports that it deletes while their consumers have work left.
func TestAbandonedImports(t *testing.T) {
	e := &fleet.Edge{Imports: []fleet.Import{{Stream: "JOBS", Pending: 5}, {Stream: "DONE"}, {Stream: "STAYS", Pending: 1}}}
	notes := abandoned(e, []plan.Import{{Stream: "STAYS", Filter: "a"}})
	if len(notes) != 1 || !strings.Contains(notes[0], "JOBS") || !strings.HasSuffix(notes[0], ": 5") {
		t.Errorf("got %q", notes)
	}
}
