package change

import (
	"strings"
	"testing"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

func TestUnreadyEdgeGetsANote(t *testing.T) {
	var u registry.Updated
	u.Name, u.Key, u.Before.Exports = "hull", "key", []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}
	for _, reports := range []map[string]*fleet.Edge{nil, {u.Key: {}}} {
		list := Skipped([]registry.Updated{u}, reports, nil)
		if len(list) != 1 || list[0].Fails() || !strings.Contains(list[0].Text, "skipped hull") {
			t.Errorf("got %v", list)
		}
	}
}
