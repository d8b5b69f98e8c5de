package upgrader_test

import (
	"fmt"
	"testing"
	"time"

	"petiole/hub/devices"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/formats"
	"petiole/internal/ops/launcher"
	"petiole/leaf/uplink"
	"petiole/storage/metadb"
	"petiole/test/site"
)

func TestNewerPlanWaitsForTheEndOfATrial(t *testing.T) {
	site.Run(t, 1, func(at *site.Site) {
		hub, edge := at.Hubs("", "hub")[0], at.Edge(consent, "shop")
		sales := devices.Rights{Plan: plan.Plan{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}}}
		token, err := hub.Invite("shop", sales)
		at.Must("invite", err)
		at.Must("join", edge.Join(token))
		want := func(version plan.Version, state plan.State, window time.Duration) {
			at.T.Helper()
			at.Await(string(state), func() error {
				r, err := hub.Edges()
				at.Must("list the edges", err)
				st, _ := edge.Node().Engine.Stream("EXPORT_SALES")
				if e := r.Edges[0]; !e.Online || e.PlanVersion != version || e.Plan.State != state || st.Config().Duplicates != window {
					return fmt.Errorf("version %d, %+v, window %v", e.PlanVersion, e.Plan, st.Config().Duplicates)
				}
				return nil
			})
		}
		want(plan.Latest, plan.Applied, 2*time.Minute)
		edge.Stop()
		at.Must("change the plan", hub.Set("shop", devices.Edit{Entries: sales, DuplicateWindow: new(plan.Duration("1h"))}))

		s := newShop(at.T, 0)
		s.store = launcher.Store{FS: edge.Disk, Root: edge.Disk.Dir}
		s.start()
		s.offer("2.0.0")
		s.launch()
		s.trial.Fallback = launcher.Fallback{Version: "1.0.0", Formats: formats.Version{Store: metadb.VersionCompress, Rules: 4}}
		edge.SetProgram(uplink.UpgradableEdge(s))
		edge.Start()
		want(plan.Version04, plan.TooNew, 2*time.Minute)
		time.Sleep(trialLength)
		want(plan.Latest, plan.Applied, time.Hour)
	})
}
