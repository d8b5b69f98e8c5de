package change

import (
	"strings"
	"testing"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// A change of plan names the imports that it deletes while their consumers have work left, or would repeat some.
func TestAbandonedImports(t *testing.T) {
	e := &fleet.Edge{Imports: []fleet.Import{{Stream: "JOBS", Pending: 5}, {Stream: "DONE"}, {Stream: "STAYS", Pending: 1}, {Stream: "READ", Read: fleet.ReadProgress{Last: 3}}}}
	notes := abandoned(e, nil, []plan.Import{{Stream: "STAYS", Filter: "a"}})
	if len(notes) != 2 || !strings.Contains(notes[0], "JOBS") || !strings.HasSuffix(notes[0], ": 5") ||
		!strings.Contains(notes[1], "READ") || !strings.Contains(notes[1], "repeat") {
		t.Errorf("got %q", notes)
	}
}

func TestEditFromChangesToSummariesNeedsForce(t *testing.T) {
	with := func(rule string) *plan.Plan {
		return &plan.Plan{Exports: []plan.Export{{Subjects: []string{"plant.>"}, To: "TEMPS", Reduce: rule}}}
	}
	linked := func(exports ...fleet.Export) *fleet.Edge { return &fleet.Edge{Online: true, Exports: exports} }
	for name, c := range map[string]struct {
		report *fleet.Edge
		want   string
	}{
		"unknown":         {nil, "not linked"},
		"offline":         {&fleet.Edge{}, "not linked"},
		"no report":       {linked(), "has not reported"},
		"backlog":         {linked(fleet.Export{To: "TEMPS", Waiting: 3}), "3 of its messages"},
		"consent":         {&fleet.Edge{Online: true, Exports: []fleet.Export{{To: "TEMPS"}}, Plan: &plan.Status{Asks: true}}, "its owner accepts"},
		"another backlog": {linked(fleet.Export{To: "TEMPS"}, fleet.Export{To: "SALES", Waiting: 3}), ""},
	} {
		err := CheckReady(with("changes"), with("every=1h"), c.report, nil, nil)
		if (err == nil) != (c.want == "") || err != nil && (!strings.Contains(err.Cause, c.want) || !strings.Contains(err.Loss, "lost")) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
		for before, next := range map[string]string{"changes": "changes deadband=2", "every=1h": "every=1m"} {
			if err := checkRules(with(before), with(next), c.report); err != nil || CheckReady(with(before), with(next), c.report, nil, nil) != nil {
				t.Errorf("%s: from %q to %q: %v", name, before, next, err)
			}
		}
	}
}

func TestRuleMovesToAnotherTarget(t *testing.T) {
	with := func(pattern, to, rule string) *plan.Plan {
		return &plan.Plan{Exports: []plan.Export{{Subjects: []string{pattern}, To: to, Reduce: rule}}}
	}
	for next, ends := range map[*plan.Plan]bool{
		with("a.>", "B", "every=1m"): false, with("a.>", "B", "changes"): true, with("a.>", "B", ""): true, with("a.b.>", "B", "every=1h"): true,
	} {
		if _, got := endedRule(with("a.>", "A", "every=1h"), next); got != ends {
			t.Errorf("%+v ends the rule: %v", next.Exports, got)
		}
	}
}

// An export ends without --force only if a current report says that nothing waits.
func TestBacklogNeedsACurrentReport(t *testing.T) {
	for used, unknown := range map[plan.Volume]bool{99: false, 100: true} {
		e := &fleet.Edge{Online: true, Exports: []fleet.Export{{To: "S"}}, Budget: &fleet.Budget{Monthly: 100, Used: used}}
		if why := backlog(e, plan.Export{To: "S"}); (why != "") != unknown {
			t.Errorf("at %d %% of the budget: %q", used, why)
		}
	}
}
