package upgrader_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/formats"
	"petiole/node/ops/launcher"
	"petiole/node/uplink"
	"petiole/storage/metadb"
	"petiole/test/scenario"
)

// Until a real edge is confirmed, it takes no value or file that its fallback might refuse.
func TestLimitsOfATrial(t *testing.T) {
	scenario.Run(t, 1, func(at *scenario.Site) {
		hub, edge := at.Hubs("", "hub")[0], at.Edge(fmt.Sprintf("link { upgrades: [%s] }", ownerKey), "shop")
		token, err := hub.Invite("shop", registry.Rights{Streams: []string{"SALES"}})
		at.Must("invite", err)
		at.Must("join", edge.Join(token))
		edge.Stop()
		at.Must("change the plan", hub.Set("shop", registry.Edit{Manage: new(true)}))

		s := newShop(at.T, 0)
		s.store = launcher.Store{FS: edge.Disk, Root: edge.Disk.Dir}
		s.start()
		s.offer("2.0.0")
		s.launch()
		s.trial.Fallback = launcher.Fallback{Version: "1.0.0", Formats: formats.Current()}
		s.checks = map[string]error{"1.0.0": errors.New("unknown key")}
		edge.SetProgram(uplink.UpgradableEdge(s))
		edge.Start()

		for _, want := range []fleet.UpgradeState{fleet.UpgradeTrying, fleet.UpgradeDone} {
			time.Sleep(trialLength - time.Second)
			limited := want == fleet.UpgradeTrying
			st, err := edge.Status()
			at.Must("status", err)
			if st.Upgrade.State != want || st.Plan.State != plan.Applied {
				at.T.Errorf("%s: %+v with plan %+v", want, st.Upgrade, st.Plan)
			}
			if err := edge.Reload(); (err != nil) != limited {
				at.T.Errorf("%s: reload: %v", want, err)
			}
			err = edge.Node().Engine.Meta().Put("next", metadb.KV{Key: "k", Value: []byte{}, Version: metadb.Newest + 1})
			if (err != nil) != limited {
				at.T.Errorf("%s: a value of the next format: %v", want, err)
			}
		}
	})
}
