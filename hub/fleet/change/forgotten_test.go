package change

import (
	"fmt"
	"strings"
	"testing"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
)

func TestAnEditSaysWhatItsRuleForgets(t *testing.T) {
	edge := func(rule string) (t registry.Target) {
		t.Name, t.Key, t.Exports = "gw", "key", []plan.Export{{Subjects: []string{"a.>"}, To: "A", Reduce: rule}}
		return t
	}
	const next = "every=1h read=json hold=2h"
	for was, want := range map[string]string{
		"every=1h read=json hold=1h":        "[]",
		"every=1h read=senml hold=2h":       "[the edit ends the holds for A",
		"every=1h fields=on hold=2h":        "[the edit ends the holds for A",
		"every=1h read=json stats=increase": "[the edit forgets the counters for A",
		"every=1h":                          "[]",
		next:                                "[]",
	} {
		p := &registry.Proposal{Updates: []registry.Updated{{Target: edge(next), Before: edge(was).Rights}}}
		if got := fmt.Sprint(Consequences(p, Facts{})[0].Notes); !strings.HasPrefix(got, want) {
			t.Errorf("%s: %s", was, got)
		}
	}
}
