package metrics_test

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"petiole/internal/fleet"
)

func TestBooks(t *testing.T) {
	src, through := source(t), time.Unix(900, 0)
	src.Fleet = func() (fleet.Report, bool) {
		return fleet.Report{Edges: []fleet.Edge{
			{Name: "a", Completeness: []fleet.Completeness{{Stream: "A", Through: through, OpenGaps: 1}, {Stream: "B", Ended: true}}},
			{Name: "b", Revoked: through, Completeness: []fleet.Completeness{{Stream: "A", Through: through, OpenGaps: 2}, {Stream: "B"}}},
		}}, true
	}
	all := gather(t, src)
	if got := fmt.Sprint(all["petiole_export_open_gaps"], all["petiole_export_complete_through_seconds"], all["petiole_edge_up"]); got != "[1 0 2] [900] [0]" {
		t.Error(got)
	}
}

// No shop has had a mark for three days. Only the one that is linked, and not paused, should have.
func TestAlertsAboutPeriods(t *testing.T) {
	var series, checks []object
	for edge, values := range map[string][3]string{
		"stuck": {"1x90", "0x90", "0x90"}, "off": {"0x90", "0x90", "0x90"}, "back": {"0x80 1x9", "0x90", "0x90"},
		"paused": {"1x90", "1x90", "0x90"}, "dead": {"0x90", "0x90", "1x90"},
	} {
		put := func(name, labels, values string) {
			series = append(series, object{"series": fmt.Sprintf(`petiole_%s{job="j",instance="hub",edge=%q,%s}`, name, edge, labels), "values": values})
		}
		put("edge_up", "", values[0])
		put("export_paused", `stream="S",to="SALES"`, values[1])
		put("export_open_gaps", `to="SALES"`, values[2])
		put("export_complete_through_seconds", `to="SALES"`, "-259200x90")
	}
	for alert, edge := range map[string]string{"PetioleGapOpen": "dead", "PetiolePeriodsStuck": "stuck"} {
		checks = append(checks, object{
			"expr": fmt.Sprintf(`count by (edge) (ALERTS{alertname=%q,alertstate="firing"})`, alert), "eval_time": "90m",
			"exp_samples": []object{{"labels": fmt.Sprintf("{edge=%q}", edge), "value": 1}},
		})
	}
	rules, err := filepath.Abs("../../../../configs/grafana/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	runPromtool(t, series, checks, rules)
}

func TestEdgesOfASite(t *testing.T) {
	src, below := source(t), &fleet.Below{Edges: 3, States: map[fleet.State]int{fleet.Awaited: 3}, Failing: 1, Waiting: 310, Lost: fleet.Count{Msgs: 37}}
	src.Fleet = func() (fleet.Report, bool) {
		return fleet.Report{Edges: []fleet.Edge{{Name: "shop"}, {Name: "plant", Below: below}}}, true
	}
	all := gather(t, src)
	got := fmt.Sprint(all["petiole_site_edges"], all["petiole_site_failing_edges"], all["petiole_site_waiting_messages"], all["petiole_site_lost_messages"])
	if got != "[3 0 0 0 0 0 0] [1] [310] [37]" {
		t.Error(got)
	}
}

// The disks lose 4 GB a day. A hub warns a week ahead.
func TestAlertAboutHubsDisk(t *testing.T) {
	var series []object
	for instance, s := range map[string]struct{ program, free string }{
		"filling": {"hub", "28000-2.8x2000"}, "ample": {"hub", "50000-2.8x2000"}, "shop": {"edge", "28000-2.8x2000"},
	} {
		series = append(series,
			object{"series": fmt.Sprintf(`petiole_store_free_bytes{job="j",instance=%q}`, instance), "values": s.free},
			object{"series": fmt.Sprintf(`petiole_build_info{job="j",instance=%q,program=%q}`, instance, s.program), "values": "1x2000"})
	}
	rules, err := filepath.Abs("../../../../configs/grafana/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	runPromtool(t, series, []object{{
		"expr": `count by (instance) (ALERTS{alertname="PetioleHubFillsUp",alertstate="firing"})`, "eval_time": "30h",
		"exp_samples": []object{{"labels": `{instance="filling"}`, "value": 1}},
	}}, rules)
}
