package upgrader_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/devices"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/formats"
	"petiole/internal/ops/launcher"
	"petiole/leaf/uplink"
	"petiole/test/site"
)

// Until a real edge is confirmed, it takes no stream or file that its fallback might refuse.
func TestLimitsOfATrial(t *testing.T) {
	site.Run(t, 1, func(at *site.Site) {
		hub, edge := at.Hubs("", "hub")[0], at.Edge(fmt.Sprintf("link { upgrades: [%s] }", ownerKey), "shop")
		token, err := hub.Invite("shop", devices.Rights{Streams: []string{"SALES"}})
		at.Must("invite", err)
		at.Must("join", edge.Join(token))
		edge.Stop()
		at.Must("change the plan", hub.Set("shop", devices.Edit{Manage: new(true)}))

		s := newShop(at.T, 0)
		s.store = launcher.Store{FS: edge.Disk, Root: edge.Disk.Dir}
		s.start()
		s.offer("2.0.0")
		s.launch()
		s.trial.Fallback = launcher.Fallback{Version: "1.0.0", Formats: formats.Version{Store: 4, Rules: formats.Current().Rules}}
		s.checks = map[string]error{"1.0.0": errors.New("unknown key")}
		edge.SetProgram(uplink.UpgradableEdge(s))
		edge.Start()
		nc := at.Connect(edge, nats.NoReconnect())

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
			reply, err := nc.Request("$JS.API.STREAM.CREATE.COUNT", []byte(`{"name":"COUNT","allow_msg_counter":true}`), time.Second)
			at.Must("create a stream of format 5", err)
			if strings.Contains(string(reply.Data), `"error"`) != limited {
				at.T.Errorf("%s: %s", want, reply.Data)
			}
		}
	})
}
