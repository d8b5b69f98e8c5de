package registry

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
)

// Under stored export_defaults, an export without keep had turned that off.
func TestConvertDefaults(t *testing.T) {
	store := &memory{}
	r := open(t, store)
	rights := Rights{Exports: []plan.Export{
		{Subjects: []string{"a"}, To: "A", Keep: "30d", DuplicateWindow: "2d"},
		{Subjects: []string{"b"}, To: "B"},
	}}
	file := storedGroups{Groups: []Group{{Edges: []string{"le*"}, Rights: rights}}, Defaults: plan.ExportDefaults{Keep: "30d", DuplicateWindow: "2d"}}
	for _, name := range []string{"leeds", "york"} {
		if _, err := r.Invite(Request{Name: name, Rights: rights, Valid: time.Hour}); err != nil {
			t.Fatal(err)
		}
	}
	if err := store.Save([]Entry{{groupsKey, pack(file)}}); err != nil {
		t.Fatal(err)
	}
	for _, first := range []bool{true, false} {
		r = open(t, store)
		if converted, err := r.ConvertDefaults(t.Context()); err != nil || converted != first {
			t.Fatalf("converted is %t, %v", converted, err)
		}
		const want = "export a=A (a subject, keep 30d, duplicate_window 2d)|export b=B (a subject, keep 1s, duplicate_window 2m0s)"
		for _, p := range []plan.Plan{r.Targets()[0].Plan, r.state.Load().fleet.groups[0].Plan} {
			if got := strings.Join(p.Lines(), "|"); got != want {
				t.Errorf("the plan is %s", got)
			}
		}
		if outside := r.Targets()[1]; !outside.Same(&rights.Plan) {
			t.Errorf("%s is in no group, but has got the plan %q", outside.Name, outside.Lines())
		}
	}
}
