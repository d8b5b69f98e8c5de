package change

import (
	"fmt"
	"strings"
	"testing"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

func TestTheExportOfAStreamEndsAndReturns(t *testing.T) {
	report := &fleet.Edge{Exports: make([]fleet.Export, 1)}
	effect := func(before, next []plan.Export) Effect {
		var u registry.Updated
		u.Name, u.Key, u.Before.Exports, u.Exports = "york", "key", before, next
		return Consequences(&registry.Proposal{Updates: []registry.Updated{u}}, Facts{Reports: map[string]*fleet.Edge{"key": report}})[0]
	}
	sales := []plan.Export{{Stream: "sales", To: "SALES"}}
	report.Exports[0].Stream, report.Exports[0].Accepted = "sales", true
	if e := effect(sales, nil); !strings.Contains(fmt.Sprint(e.Notes), "sales goes on acknowledging") {
		t.Errorf("removed: %+v", e)
	}
	report.Exports, report.FormerStreams = nil, []string{"SHOP/sales"}
	if e := effect(nil, sales); len(e.RiskyChanges) != 0 || len(e.Doubts) != 1 {
		t.Errorf("put back: %+v", e)
	}
	if e := effect(nil, []plan.Export{{Stream: "SALSE", To: "SALES"}}); len(e.RiskyChanges) != 1 {
		t.Errorf("mistyped: %+v", e)
	}
	report.Site = true
	if e := effect(nil, []plan.Export{{Stream: "LAB", To: "LAB"}}); len(e.RiskyChanges) != 0 || len(e.Doubts) != 1 {
		t.Errorf("a further stream of a site: %+v", e)
	}
}
