package metrics_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func dashboardQueries(t *testing.T) (queries []string) {
	t.Helper()
	text, err := os.ReadFile("../../../../configs/grafana/dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	var board struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(text, &board); err != nil {
		t.Fatal(err)
	}
	for _, p := range board.Panels {
		for _, target := range p.Targets {
			queries = append(queries, target.Expr)
		}
	}
	return queries
}

func TestDashboardMergesWhatSeveralNodesReport(t *testing.T) {
	shared := regexp.MustCompile(`petiole_(edge|export_|import_|sink_|stream_)`)
	merged := regexp.MustCompile(`(max|min) by \([^)]*\) \((deriv\()?petiole_|petiole_fleet_info`)
	for _, query := range dashboardQueries(t) {
		if shared.MatchString(query) && !merged.MatchString(query) {
			t.Errorf("each node counts in %s", query)
		}
	}
}

func TestDashboardCountsEachEdgeOnce(t *testing.T) {
	var series, checks []object
	for _, s := range []struct {
		instance, program, cluster string
		leader, edges              int
	}{
		{"n1", "hub", "north", 0, 7}, // cut off, and so outdated
		{"n2", "hub", "north", 1, 2},
		{"n3", "hub", "north", 1, 2},
		{"s1", "hub", "south", 1, 30},
		{"s2", "hub", "south", 1, 30},
		{"single", "hub", "", 0, 400},
		{"shop", "edge", "", 0, 1},
	} {
		put := func(name, label string, value int) {
			series = append(series, object{"series": fmt.Sprintf(`petiole_%s{job="j",instance=%q,%s}`, name, s.instance, label), "values": fmt.Sprint(value)})
		}
		put("build_info", fmt.Sprintf("program=%q", s.program), 1)
		put("edges", `state="step"`, s.edges)
		if s.cluster != "" {
			put("fleet_info", fmt.Sprintf("cluster_name=%q", s.cluster), 1)
			put("cluster_has_leader", "", s.leader)
		}
	}
	queries := dashboardQueries(t)
	query := queries[slices.IndexFunc(queries, func(q string) bool { return strings.Contains(q, "petiole_edges{") })]
	for selected, want := range map[string]int{".+": 432, "n.": 2, "n1": 7, "s2": 30, "shop": 1} {
		checks = append(checks, object{"expr": strings.ReplaceAll(query, "$instance", selected), "exp_samples": []object{{"labels": `{state="step"}`, "value": want}}})
	}
	runPromtool(t, series, checks)
}

type object = map[string]any

// runPromtool checks queries against series that have a value for each minute.
func runPromtool(t *testing.T, series, checks []object, ruleFiles ...string) {
	t.Helper()
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("needs promtool, which comes with Prometheus")
	}
	text, _ := json.Marshal(object{"rule_files": ruleFiles, "tests": []object{{"interval": "1m", "input_series": series, "promql_expr_test": checks}}})
	path := filepath.Join(t.TempDir(), "test.yml")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), promtool, "test", "rules", path).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
