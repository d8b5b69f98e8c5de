package sites

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/storage"
	"petiole/test/scenario"
)

// commonPlan is what the guide gives each shop.
func commonPlan() registry.Rights {
	r := exporting("", "pos.>")
	r.Exports[0].Keep, r.Exports[0].DuplicateWindow = "7d", "2d"
	r.Imports = []plan.Import{{Stream: "KV_PRICES", Protect: plan.On}}
	return r
}

func (w *world) addPrices() {
	w.Must("add the bucket", errorOf(w.js(w.office).CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES", History: 2})))
	w.putPrice("tea", "2.00")
}

func (w *world) putPrice(key, price string) {
	w.T.Helper()
	w.Await("set the price", func() error { return errorOf(w.js(w.office).Publish("$KV.PRICES."+key, []byte(price))) })
}

// addPlannedShop is addShop for a shop that makes no stream by hand.
func (w *world) addPlannedShop(nodes ...string) *shop {
	s := &shop{w, w.Hubs(systemAccount, nodes...)}
	w.addPrices()
	w.join(s.nodes[0], w.office, "leeds", commonPlan())
	s.wantCheck(w.office, "[]")
	s.wantPrices("2.00")
	return s
}

func runPlannedShop(t *testing.T, script func(*shop)) {
	run(t, func(w *world) { script(w.addPlannedShop("a", "b", "c")) })
}

// wantPrices waits until each running node has exactly these values.
func (s *shop) wantPrices(want ...string) {
	s.T.Helper()
	for _, m := range s.nodes {
		if m.Node() != nil {
			s.shows("the prices at "+m.Name, fmt.Sprint(want), func() any { return s.payloads(m, "KV_PRICES") })
		}
	}
}

// payloads returns the messages of a stream, or a text that says that m lacks it.
func (w *world) payloads(m *scenario.Machine, stream string) any {
	st, ok := m.Node().Engine.StreamOf("$G", stream)
	if !ok {
		return "no stream"
	}
	got := []string{}
	if err := st.Range(1, func(m storage.Message) bool { got = append(got, string(m.Data)); return true }); err != nil {
		return err
	}
	return got
}

func (s *shop) wantConfig(stream, want string, field func(api.StreamConfig) any) {
	s.T.Helper()
	s.shows("the configuration of "+stream, want, func() any {
		if st, ok := s.nodes[0].Node().Engine.StreamOf("$G", stream); ok {
			return field(st.Config())
		}
		return "no stream"
	})
}

func (s *shop) edit(e registry.Edit) {
	s.T.Helper()
	s.Must("edit the plan", s.office.Set("leeds", e))
}

func (s *shop) wantWell() {
	s.T.Helper()
	quiesce()
	for _, m := range append(s.nodes, s.office) {
		s.wantCheck(m, "[]")
	}
}

func TestCommonPlanOutlivesEachDisk(t *testing.T) {
	runPlannedShop(t, func(s *shop) {
		prices := []string{"2.00"}
		for round := range 3 {
			holder, other, _ := s.roles()
			s.sell(holder, 3)
			s.Cut(s.office, s.nodes...)
			s.sell(other, 3)
			holder.PowerCut()
			holder.ReplaceDisk(nil)
			s.sell(other, 3)
			s.wantPrices(prices...)
			time.Sleep(3 * time.Minute) // beyond the default duplicate window
			if ack, err := s.js(other).Publish("pos.sale", []byte("sale-0"), nats.MsgId("sale-0")); err != nil || !ack.Duplicate {
				t.Fatalf("a repeated sale gets %+v, %v", ack, err)
			}
			s.Net.Heal()
			holder.Start()
			prices = []string{prices[len(prices)-1], fmt.Sprint("3.0", round)}
			s.putPrice("tea", prices[1])
			s.wantPrices(prices...)
			s.wantWhole()
		}
		kv, err := s.js(s.nodes[1]).KeyValue("PRICES")
		s.Must("open the bucket", err)
		if entry, err := kv.Get("tea"); err != nil || string(entry.Value()) != prices[1] {
			t.Errorf("a till reads %v, %v", entry, err)
		}
	})
}

func TestCommonPlanAfterARestoreOfHeadOffice(t *testing.T) {
	for _, protect := range []bool{true, false} {
		runPlannedShop(t, func(s *shop) {
			s.edit(registry.Edit{Entries: registry.Rights{Plan: importing(commonPlan().Imports...)}, Protect: new(map[bool]plan.Switch{true: plan.On, false: plan.Off}[protect])})
			s.sell(s.nodes[0], 2)
			s.wantWhole()
			backup, err := s.office.Backup()
			s.Must("back up", err)
			s.sell(s.nodes[1], 2)
			s.putPrice("tea", "2.50")
			s.wantPrices("2.00", "2.50")
			s.wantWhole()

			s.office.Kill()
			s.office.Restore(backup)
			s.office.Start()
			s.wantSales()
			if !protect {
				s.wantPrices("2.00")
				s.wantCheck(s.office, string(health.ImportWentBack))
				return
			}
			s.wantCheck(s.office, string(health.ImportHeld))
			s.putPrice("tea", "2.60")
			_, next, _ := s.roles()
			s.handTo(next)
			quiesce()
			s.wantPrices("2.00", "2.50")
			s.Must("accept", s.office.Do(upkeep.AcceptCommand, upkeep.AcceptRequest{Pattern: "*", Streams: []string{"KV_PRICES"}}, &upkeep.AcceptResult{}))
			s.wantPrices("2.00", "2.60")
			s.wantWhole()
		})
	}
}

func TestKeepEndsInACluster(t *testing.T) {
	runPlannedShop(t, func(s *shop) {
		s.edit(registry.Edit{Entries: exporting("", "pos.>"), Keep: new("2m"), DuplicateWindow: new(plan.Duration("5m"))})
		s.wantConfig("EXPORT_SALES", "5m0s", func(c api.StreamConfig) any { return c.Duplicates })
		s.sell(s.nodes[0], 2)
		s.wantWhole()
		s.shows("the kept sales", "[sale-0 sale-1]", func() any { return s.payloads(s.nodes[1], "EXPORT_SALES") })
		s.Cut(s.office, s.nodes...)
		s.sell(s.nodes[0], 1)
		time.Sleep(2 * time.Minute)
		for _, m := range s.nodes {
			s.shows("the kept sales", "[sale-2]", func() any { return s.payloads(m, "EXPORT_SALES") })
		}
		s.Net.Heal()
		s.wantWhole()
	})
}

func TestImportEditsInACluster(t *testing.T) {
	runPlannedShop(t, func(s *shop) {
		s.putPrice("cake", "3.00")
		s.putPrice("bun", "1.00")
		s.wantPrices("2.00", "3.00", "1.00")
		s.Must("delete a value", s.js(s.office).PurgeStream("KV_PRICES", &nats.StreamPurgeRequest{Subject: "$KV.PRICES.cake"}))
		s.wantPrices("2.00", "1.00")

		filtered := registry.Rights{Plan: importing(plan.Import{Stream: "KV_PRICES", Filter: "bun", Protect: plan.On})}
		s.edit(registry.Edit{Entries: filtered})
		s.wantPrices("1.00")
		s.wantWell()
		s.edit(registry.Edit{Entries: filtered, Remove: true})
		s.shows("the removed import", "no stream", func() any { return s.payloads(s.nodes[1], "KV_PRICES") })
		s.edit(registry.Edit{Entries: commonPlan()})
		s.wantPrices("2.00", "1.00")
		s.wantWell()

		s.Must("leave", s.nodes[2].Leave(false))
		s.shows("the import after leaving", "no stream", func() any { return s.payloads(s.nodes[1], "KV_PRICES") })
		s.wantConfig("EXPORT_SALES", "[EXPORT_SALES]", func(c api.StreamConfig) any { return c.Subjects })
	})
}

func TestExportEditsInACluster(t *testing.T) {
	runPlannedShop(t, func(s *shop) {
		s.sell(s.nodes[0], 2)
		s.wantWhole()
		wider := commonPlan()
		wider.Exports[0].Subjects = []string{"pos.>", "stock.>"}
		s.edit(registry.Edit{Entries: wider})
		s.wantConfig("EXPORT_SALES", "[pos.> stock.>]", func(c api.StreamConfig) any { return c.Subjects })
		s.Must("count the stock", errorOf(s.js(s.nodes[1]).Publish("stock.tea", []byte("stock"))))
		s.sold = append(s.sold, "stock")
		s.wantWhole()

		// The backlog follows the subjects to another stream of head office.
		closed := plan.Schedule(time.Now().Add(6*time.Hour).Format("15:04-") + time.Now().Add(7*time.Hour).Format("15:04"))
		sales := registry.Rights{Exports: wider.Exports}
		s.edit(registry.Edit{Entries: sales, Schedule: &closed})
		quiesce()
		delivered := slices.Clone(s.sold)
		s.sell(s.nodes[2], 2)
		renamed := commonPlan()
		renamed.Exports[0].To, renamed.Exports[0].Subjects = "TILLS", wider.Exports[0].Subjects
		s.edit(registry.Edit{Entries: sales, Remove: true})
		s.wantConfig("EXPORT_SALES", "[EXPORT_SALES]", func(c api.StreamConfig) any { return c.Subjects })
		holder, _, _ := s.roles()
		holder.PowerCut()
		holder.Start()
		s.edit(registry.Edit{Entries: renamed})
		s.wantConfig("EXPORT_TILLS", "[pos.> stock.>]", func(c api.StreamConfig) any { return c.Subjects })
		s.sell(s.nodes[0], 1)
		s.shows("the new stream", fmt.Sprint(s.sold[len(delivered):]), func() any { return s.payloads(s.office, "TILLS") })
		s.sold = delivered
		s.wantSales()
		s.wantWell()
	})
}

// A shop of 0.6 has made its stream and its mirror by hand.
// wantNeedsForce demands that head office withholds a change.
func (s *shop) wantNeedsForce(command string, request planning.FleetRequest, why string) {
	s.T.Helper()
	var result planning.FleetResult
	request.Yes = true
	s.Must(command, s.office.Do(command, request, &result))
	if text := fmt.Sprint(result.Refusals); result.Done || !strings.Contains(text, why) {
		s.T.Fatalf("got %+v, want a refusal with %q", result, why)
	}
}

func TestEditThatAClusterCannotRunNeedsForce(t *testing.T) {
	runPlannedShop(t, func(s *shop) {
		for why, edit := range map[string]func(*registry.Rights){
			"leaves no subjects out": func(r *registry.Rights) { r.Exports[0].Except = []string{"pos.debug.>"} },
			"import has no `as`":     func(r *registry.Rights) { r.Imports[0].Stream, r.Imports[0].As = "KV_NORTH", "KV_PRICES" },
		} {
			var request planning.FleetRequest
			request.Groups = []registry.Group{{Edges: []string{"*"}, Rights: commonPlan()}}
			edit(&request.Groups[0].Rights)
			s.wantNeedsForce(planning.FleetApplyCommand, request, why)
		}
	})
}

func TestHandMadeShopTakesTheCommonPlan(t *testing.T) {
	runShop(t, nats.StreamConfig{}, func(s *shop) {
		s.addPrices()
		s.edit(registry.Edit{Entries: registry.Rights{Extra: plan.Rights{Read: []plan.Import{{Stream: "KV_PRICES"}}}}})
		s.Must("mirror", errorOf(s.js(s.nodes[0]).CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES", Replicas: 3, Mirror: &nats.StreamSource{Name: "PRICES", Domain: "hub"}})))
		s.wantPrices("2.00")
		s.sell(s.nodes[0], 3)
		s.wantWhole()

		s.Cut(s.office, s.nodes...)
		s.sell(s.nodes[1], 2)
		s.applyFleet(commonPlan(), planning.Intent{Yes: true})
		s.Net.Heal()
		s.sell(s.nodes[2], 2)
		s.wantConfig("KV_PRICES", "true", func(c api.StreamConfig) any { return c.IsReplicatedImport() })
		s.putPrice("tea", "2.50")
		s.wantPrices("2.00", "2.50")
		s.wantSales()
		s.wantPeriod("complete")
		s.wantWell()
		s.shows("a capture stream", "no stream", func() any { return s.payloads(s.nodes[0], "EXPORT_SALES") })
		s.wantNeedsForce(planning.FleetUndoCommand, planning.FleetRequest{}, "would delete its protected copy")
	})
}

func TestPlanArrivesWhileANodeIsDown(t *testing.T) {
	run(t, func(w *world) {
		s := &shop{w, w.Hubs(systemAccount, "a", "b", "c")}
		w.addPrices()
		w.join(s.nodes[0], w.office, "leeds", registry.Rights{Plan: liveEntries(plan.Live{Up: "alarm.>"})})
		s.wantWell() // the cluster has formed
		holder, _, down := s.roles()
		down.PowerCut()
		quiesce()
		s.edit(registry.Edit{Entries: commonPlan()})
		quiesce()
		s.sell(holder, 2)
		s.wantPrices("2.00")
		down.Start()
		s.wantPrices("2.00")
		s.wantConfig("EXPORT_SALES", "3", func(c api.StreamConfig) any { return c.Replicas })
		s.sell(holder, 2)
		s.wantSales()
		s.wantWell()
	})
}
