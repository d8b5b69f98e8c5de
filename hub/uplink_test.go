package hub

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/commands/planning"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/testwait"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/node/uplink"
)

// do runs an admin command, whose response has the type T.
func do[T any](t *testing.T, n *node.Node, name string, request any) T {
	t.Helper()
	text, err := json.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	answer, err := n.Command(t.Context(), name, text)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return answer.(T)
}

// An edge joins a hub, takes a plan and reloads, with no command line at either end.
func TestBothProgramsInOneProcess(t *testing.T) {
	hub := startProgram(t, Program(), `edges { listen: "127.0.0.1:-1" }`)
	edge := startProgram(t, uplink.Edge(), "")
	edge.SetLoader(func() (*config.Config, error) {
		cfg, err := config.Load(edge.Config().Path, config.Edge)
		if err == nil {
			uplink.AddJoinedHub(cfg)
		}
		return cfg, err
	})

	invite := &planning.InviteRequest{Name: "shop", Valid: time.Hour, Streams: []string{"SALES"}}
	token, err := uplink.ReadToken(do[*planning.InviteResponse](t, hub, invite.Command(), invite).Tokens[0].Token)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := uplink.JoinHub(t.Context(), node.Machine{}, edge.Config(), token, config.Choices{Plan: plan.Ask}, "", edge.Log); err != nil {
		t.Fatal(err)
	}
	do[uplink.LinkResult](t, edge, uplink.LinkCommand, nil)
	testwait.Until(t, "the link", func() bool { return edge.Status().Hub.Connected })

	set := &planning.SetRequest{Pattern: "shop"}
	set.Edit.Entries.Live = []plan.Live{{Up: "alarm.>"}}
	do[[]planning.SetResult](t, hub, set.Command(), set)
	var report *uplink.PlanReport
	testwait.Until(t, "the new plan", func() bool {
		report = do[*uplink.PlanReport](t, edge, uplink.PlanCommand, nil)
		return report.Waiting != nil
	})
	do[*uplink.PlanReport](t, edge, uplink.AcceptPlanCommand, report.Latest.ID)
	if r := do[*node.ReloadResult](t, edge, node.ReloadCommand, nil); len(r.Changed) != 0 {
		t.Errorf("a reload after the plan changed %q", r.Changed)
	}
	paths := do[[]admin.Path](t, edge, admin.WhyCommand, admin.WhyRequest{Subject: "alarm.fire"})
	if !slices.ContainsFunc(paths[0].Steps, func(s admin.Step) bool { return s.To == "hub" && strings.Contains(s.Detail, "up alarm.>") }) {
		t.Errorf("why names no live entry: %+v", paths)
	}
}
