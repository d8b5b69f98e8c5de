package scenario_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
	"petiole/sync/transfer"
	"petiole/test/scenario"
)

// Neither a restore nor new hardware gives an edge its month back: the hub remembers the count.
func TestRestoreKeepsTheMonth(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		t.Run(fmt.Sprint(len(nodes), " nodes"), func(t *testing.T) {
			scenario.Run(t, 1, func(s *scenario.Site) { restoreKeepsTheMonth(s, s.Hubs("", nodes...)) })
		})
	}
}

// meteredShop starts an edge with a monthly budget of 1 MB.
func meteredShop(s *scenario.Site, hub *scenario.Machine) *scenario.Machine {
	edge := s.Edge("link { monthly: 1MB }", "shop")
	token, err := hub.Invite("shop", registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}})
	s.Must("invite", err)
	s.Must("join", edge.Join(token))
	return edge
}

// noise is the size of a large sale. It fits simnet.Window, because a client that waits in a write stops simulated time.
const noise = 200_000

// sellNoise stores a message that does not compress.
func sellNoise(s *scenario.Site, edge *scenario.Machine) { sellNoiseOf(s, edge, noise) }

func sellNoiseOf(s *scenario.Site, edge *scenario.Machine, size int) {
	till, data := s.Connect(edge), make([]byte, size)
	defer till.Close()
	rand.Read(data)
	s.Await("sell", func() error {
		_, err := till.Request("pos.1", data, scenario.Patience)
		return err
	})
}

func restoreKeepsTheMonth(s *scenario.Site, hubs []*scenario.Machine) {
	time.Sleep(5 * time.Second) // a new cluster first agrees on the node that tracks the edges
	hub := hubs[len(hubs)-1]
	edge := meteredShop(s, hub)
	backup, err := edge.Backup()
	s.Must("back up", err)
	sellNoise(s, edge)
	s.Await("the hub knows the use", func() error {
		r, err := hub.Edges()
		if err == nil && (len(r.Edges) == 0 || r.Edges[0].MostUsed.Used < noise) {
			err = fmt.Errorf("the edges are %+v", r.Edges)
		}
		return err
	})
	edge.Stop()
	edge.Restore(backup)
	edge.Start()
	s.Await("the edge has its count again", func() error {
		st, err := edge.Status()
		if err == nil && st.Hub.Budget.Used < noise {
			err = fmt.Errorf("the budget is %v", st.Hub.Budget)
		}
		return err
	})

	token, err := hub.Replace("shop")
	s.Must("replace", err)
	edge.Stop()
	edge = s.Edge("link { monthly: 1MB }", "spare")
	s.Must("join", edge.Join(token))
	sellNoise(s, edge)
	s.Await("new hardware adds to the count", func() error {
		st, err := edge.Status()
		if err == nil && st.Hub.Budget.Used < 2*noise {
			err = fmt.Errorf("the budget is %v", st.Hub.Budget)
		}
		return err
	})
}

func TestWhyNamesATooLargeMessage(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		edge := meteredShop(s, s.Hubs("", "hub")[0])
		for range 5 { // the last one does not fit
			sellNoise(s, edge)
		}
		s.Await("why names the pause", func() error {
			var paths []admin.Path
			err := edge.Do(admin.WhyCommand, admin.WhyRequest{Subject: "pos.1"}, &paths)
			if err == nil && !strings.Contains(fmt.Sprint(paths), fleet.TooLarge) {
				err = fmt.Errorf("it says %v", paths)
			}
			return err
		})
	})
}

// An export that its budget has paused follows the hub's stream: it stays paused through a change of
// leader, and notices a deletion.
func TestPausedExportIsOffered(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hub := s.Hubs("", "a", "b", "c")[0]
		edge, office := meteredShop(s, hub), s.Connect(hub)
		s.Must("keep nothing", hub.Set("shop", registry.Edit{Entries: exportsOf("pos.>=SALES"), Keep: new(string(plan.NoKeep))}))
		await := func(what string, ok func(*transfer.ExportStatus) bool) {
			s.Await(what, func() error {
				st, err := edge.Status()
				if err == nil && (!st.Hub.Budget.StopsBulk() || !ok(&st.Hub.Exports[0])) {
					err = fmt.Errorf("the budget is %v, and the export %+v", st.Hub.Budget, st.Hub.Exports[0])
				}
				return err
			})
		}
		paused := func(x *transfer.ExportStatus) bool { return x.Active && x.Paused == fleet.Exhausted }
		for range 50 {
			sellNoiseOf(s, edge, noise/10)
			time.Sleep(time.Second)
		}
		await("the pause", paused)
		_, err := office.Request("$JS.API.STREAM.LEADER.STEPDOWN.SALES", nil, scenario.Patience)
		s.Must("change the leader", err)
		time.Sleep(10 * time.Second)
		await("the pause at the new leader", paused)
		_, err = office.Request("$JS.API.STREAM.DELETE.SALES", nil, scenario.Patience)
		s.Must("delete the stream", err)
		await("the loss", func(x *transfer.ExportStatus) bool {
			return paused(x) && x.Ledger.Stored == 0 && x.Ledger.Lost[fleet.HubDeleted].Msgs > 0 && x.Ledger.Acknowledged() == 50
		})
	})
}

// A refused export on a metered line retries ever more rarely.
func TestRefusedExportSparesTheBudget(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hub := s.Hubs("", "hub")[0]
		office, err := s.Connect(hub).JetStream()
		s.Must("open the office", err)
		_, err = office.AddStream(&nats.StreamConfig{Name: "SALES"})
		s.Must("create the stream", err)
		_, err = office.UpdateStream(&nats.StreamConfig{Name: "SALES", Sealed: true})
		s.Must("seal the stream", err)
		edge := meteredShop(s, hub)
		refusals := map[int64]bool{}
		time.Sleep(20 * time.Minute)
		for range 10 {
			st, err := edge.Status()
			s.Must("status", err)
			refusals[st.Hub.Exports[0].LastErrorTime.Unix()] = st.Hub.Exports[0].Failing
			time.Sleep(time.Minute)
		}
		if len(refusals) < 2 || len(refusals) > 4 {
			s.T.Errorf("the refusals of ten minutes: %v", refusals)
		}
	})
}
