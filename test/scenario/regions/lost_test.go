package regions

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
)

func TestExportWaitsForTheStreamOfALostCluster(t *testing.T) {
	run(t, 1, func(w *world) {
		rome := w.open(w.south, "rome", "", shopRights())
		w.sell(2, rome)
		w.wantRows()
		w.north.Kill()
		w.south.Stop()
		w.sell(3, rome)
		w.south.Configure("gateway { name: south, port: 7222, authorization { user: node, password: secret } }", "")
		w.south.Start()
		w.wantRow(w.south, `was in cluster "north", which was removed`, exportError)
		w.addStream(w.south, nats.StreamConfig{Name: "SALES", Subjects: []string{"web.>"}})
		w.Await("the backlog", func() error { return errorOf(w.south.js().GetMsg("SALES", 3)) })
	})
}

func TestClusterAndTagsThatDisagree(t *testing.T) {
	run(t, 1, func(w *world) {
		w.wantWell()
		info, err := w.north.js().StreamInfo("SALES")
		w.Must("read the configuration", err)
		for _, cluster := range []string{"north", "south"} {
			info.Config.Placement = &nats.Placement{Cluster: cluster, Tags: []string{"region:west"}}
			if _, err := w.north.js().UpdateStream(&info.Config); err == nil || !strings.Contains(err.Error(), "both the new --cluster and its --tag") {
				t.Errorf("%s: %v", cluster, err)
			}
		}
	})
}
