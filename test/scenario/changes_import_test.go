package scenario_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

func TestShopMovesBetweenBuckets(t *testing.T) {
	runShop(t, func(p planner, hubs []*scenario.Machine, shop *scenario.Machine, _ archive) {
		office, err := p.Connect(p.hub).JetStream()
		p.Must("open JetStream", err)
		for _, name := range []string{"NORTH", "SOUTH", "EMPTY"} {
			kv, err := office.CreateKeyValue(&nats.KeyValueConfig{Bucket: name})
			p.Must("create a bucket", err)
			if name != "EMPTY" {
				_, err = kv.PutString("tea", name)
				p.Must("put a price", err)
			}
		}
		for _, name := range []string{"NORTH", "SOUTH", "MISSING", "EMPTY", "NORTH", "SOUTH"} {
			file, wrong := fileOf("pos.>=SALES"), name == "MISSING" || name == "EMPTY"
			file.Groups[0].Imports = []plan.Import{{Stream: "KV_" + name, As: "KV_PRICES", Protect: plan.On}}
			if r := p.wantNeeds(planning.FleetApplyCommand, file, ""); strings.Contains(fmt.Sprint(r.Notes), "missing or empty") != wrong {
				p.T.Fatalf("%s has the notes %v", name, r.Notes)
			}
			if wrong {
				wantAlarms(p.Site, "import_failing", append([]*scenario.Machine{shop}, hubs...)...)
				continue
			}
			time.Sleep(3 * time.Second) // a cluster's nodes exchange their reports
			for range 30 {
				st, err := p.hub.Status()
				p.Must("status", err)
				if troubles := st.Troubles(); len(troubles) > 0 {
					p.T.Fatalf("the move to %s raises %v", name, troubles)
				}
				time.Sleep(time.Second)
			}
		}
	})
}
