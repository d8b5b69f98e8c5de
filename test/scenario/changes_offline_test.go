package scenario_test

import (
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/registry"
	"petiole/test/scenario"
)

// fileOf returns a request that gives all edges these exports, with --yes.
func fileOf(exports ...string) (req planning.FleetRequest) {
	req.Groups, req.Yes = []registry.Group{{Edges: []string{"*"}, Rights: exportsOf(exports...)}}, true
	return req
}

// wantNeeds runs a command, which must lack exactly these flags.
func (p planner) wantNeeds(command string, req planning.FleetRequest, flags string) planning.FleetResult {
	p.T.Helper()
	r := p.fleet(command, req)
	if strings.Join(r.Needs, " ") != flags || r.Done != (flags == "") {
		p.T.Fatalf("%s: got %+v, want it to need %q", command, r, flags)
	}
	return r
}

// reportsArrive is the simulated time in which the hub learns of an edge's new state.
const reportsArrive = time.Minute

func TestOfflineShopNeverHadTheExport(t *testing.T) {
	const apply = planning.FleetApplyCommand
	runShop(t, func(p planner, hubs []*scenario.Machine, shop *scenario.Machine, _ archive) {
		sales, both := fileOf("pos.>=SALES"), fileOf("pos.>=SALES", "refund.>=REFUNDS")
		visit := func() {
			shop.Start()
			time.Sleep(reportsArrive)
			shop.Stop()
			time.Sleep(reportsArrive)
		}
		shop.Stop()
		time.Sleep(reportsArrive)
		p.wantNeeds(apply, both, "")
		p.wantNeeds(planning.FleetUndoCommand, planning.FleetRequest{Intent: sales.Intent}, "")
		p.wantNeeds(apply, both, "")
		p.wantNeeds(apply, fileOf("refund.>=REFUNDS"), planning.NeedsSkip)
		p.wantNeeds(apply, sales, "")

		p.wantNeeds(apply, both, "")
		visit()
		p.wantNeeds(apply, sales, planning.NeedsSkip)
		p.undo() // by force, but the shop still runs the export
		p.wantNeeds(apply, both, "")
		p.wantNeeds(apply, sales, planning.NeedsSkip)

		p.undo()
		visit()
		if len(hubs) == 1 { // the backup knows neither the export nor the link that has brought it
			backup, err := p.hub.Backup()
			p.Must("back up", err)
			p.wantNeeds(apply, both, "")
			visit()
			p.hub.Stop()
			p.hub.Restore(backup)
			p.hub.Start()
		} else {
			cutPower(hubs[1])
		}
		time.Sleep(reportsArrive)
		p.wantNeeds(apply, both, "")
		p.wantNeeds(apply, sales, planning.NeedsSkip)
	})
}

func TestOfflineShopIsSkipped(t *testing.T) {
	for _, command := range []string{planning.FleetApplyCommand, planning.FleetUndoCommand} {
		runShop(t, func(p planner, hubs []*scenario.Machine, shop *scenario.Machine, _ archive) {
			req := fileOf("pos.>=SALES")
			_, err := p.hub.Invite("york", exportsOf("pos.>=SALES"))
			p.Must("invite", err)
			p.wantNeeds(planning.FleetApplyCommand, req, "")
			p.wantNeeds(planning.FleetApplyCommand, fileOf("pos.>=SALES", "refund.>=REFUNDS"), "")
			time.Sleep(reportsArrive)
			shop.Stop()
			time.Sleep(reportsArrive)
			p.wantNeeds(command, req, planning.NeedsSkip)

			req.SkipUnready, req.Force = true, true
			run := func(skipped int) {
				r, has := p.wantNeeds(command, req, ""), p.rights([]string{"leeds", "york"})
				if len(r.Skipped) != skipped || len(has["leeds"].Exports) != 1+skipped || len(has["york"].Exports) != 1 {
					p.T.Fatalf("%s: %+v leaves %+v", command, r, has)
				}
				var view planning.PlanView
				p.Must("show the plan", p.hub.Do(planning.PlanCommand, shop.Name, &view))
				if view.Skipped != (skipped > 0) {
					p.T.Fatalf("%s has skipped %d, and the plan is %+v", command, skipped, view)
				}
			}
			run(1)
			run(1)
			wantAlarms(p.Site, "link_down", hubs...)
			shop.Start()
			wantAlarms(p.Site, "plan_skipped", hubs...)
			req.Force = false
			run(0)
			wantAlarms(p.Site, "", hubs...)
		})
	}
}
