package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petiole/internal/fleet/plan"
)

func loadExports(t *testing.T, exports string) (*Config, error) {
	file := filepath.Join(t.TempDir(), "edge.conf")
	if err := os.WriteFile(file, []byte("jetstream { store_dir: store }\nexports: ["+exports+"]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return Load(file, Edge)
}

func manyRules(n int) (exports string) {
	for i := range n {
		exports += fmt.Sprintf("{ stream: S%d, reduce: changes }\n", i)
	}
	return exports
}

func TestRulesThatDoNotFit(t *testing.T) {
	const temps = `{ subjects: "plant.>", to: T, reduce: "every=1h" }`
	for exports, want := range map[string]string{
		`{ stream: A, reduce: "changes deadbnad=2" }`:                   "deadband",
		`{ stream: A, reduce: { every: "1h" } }`:                        "a rule in quotes",
		`{ stream: A, reduce: "" }`:                                     "reduce",
		`{ subjects: [a.b, c.d], to: T, reduce: changes }`:              "one subject pattern",
		`{ subjects: "a.*", to: T, reduce: "every=1h tokens=3" }`:       "token",
		`{ stream: KV_A, to: T, reduce: changes }`:                      "bucket",
		`{ stream: A, to: OBJ_A, reduce: changes }`:                     "object store",
		`{ stream: REDUCED_T, to: T, reduce: changes }`:                 "for itself",
		`{ stream: ` + strings.Repeat("A", 121) + `, reduce: changes }`: "at most 120 bytes",
		temps + `, { stream: A, to: T }`:                                "the same stream",
		`{ stream: A, to: T }, ` + temps:                                "the same stream",
		temps + `, RAW_T`:                                               "for itself",
		`REDUCED_T, ` + temps:                                           "for itself",
		manyRules(17):                                                   "at most 16 rules",
	} {
		if _, err := loadExports(t, exports); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", exports, err, want)
		}
	}
}

// No plan widens, replaces or bypasses the owner's rule, and no export of the owner loses readings to a plan's.
func TestPlanMeetsOwnRule(t *testing.T) {
	const own = `{ subjects: "plant.>", to: T, reduce: "every=60m" }`
	subjects := func(s string) []string { return []string{s} }
	for _, c := range []struct {
		name, own string
		planned   plan.Export
		refused   bool
	}{
		{"the same rule", own, plan.Export{Subjects: subjects("plant.>"), To: "T", Reduce: "every=1h"}, false},
		{"other subjects", own, plan.Export{Subjects: subjects("pos.>"), To: "S"}, false},
		{"no rule", own, plan.Export{Subjects: subjects("plant.>"), To: "T"}, true},
		{"another rule", own, plan.Export{Subjects: subjects("plant.>"), To: "T", Reduce: "changes"}, true},
		{"more subjects", own, plan.Export{Subjects: subjects("pos.>"), To: "T", Reduce: "every=1h"}, true},
		{"another target", own, plan.Export{Subjects: subjects("plant.a"), To: "S"}, true},
		{"the readings' stream", own, plan.Export{Stream: "RAW_T", To: "S"}, true},
		{"a rule for a plain export", `{ stream: A, to: T }`, plan.Export{Stream: "A", To: "T", Reduce: "changes"}, true},
		{"one rule too many", manyRules(16), plan.Export{Stream: "A", To: "T", Reduce: "changes"}, true},
	} {
		cfg, errOwn := loadExports(t, c.own)
		p := &plan.Plan{Exports: []plan.Export{c.planned}}
		exports, err := ParseExports(p.Exports)
		if err := errors.Join(errOwn, err); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		before := PlanOf(cfg.Exports)
		cfg.SetJoined(&JoinedHub{Uplink: &Uplink{}, Plan: p, Exports: exports})
		if refused := len(cfg.PlanRefusals()) > 0; refused != c.refused || refused && !PlanOf(cfg.Exports).Same(before) {
			t.Errorf("%s: refusals %v, exports %+v", c.name, cfg.PlanRefusals(), cfg.Exports)
		}
	}
}

func TestRuleOfAPlan(t *testing.T) {
	p := &plan.Plan{Exports: []plan.Export{{Stream: "A", To: "T", Reduce: `every=1h fields="Unit Price",Größe,"$HOME"`}}}
	if exports, err := ParseExports(p.Exports); err != nil || !PlanOf(exports).Same(p) {
		t.Errorf("the rule became %+v, %v", exports, err)
	}
	p.Exports[0].Reduce = "every=1h sliding=5m"
	if _, err := plan.Decode(p.Encode()); !errors.Is(err, plan.ErrTooNew) {
		t.Errorf("an unknown word gives %v", err)
	}
}
