package sites

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/hub/periods"
	"petiole/internal/base/health"
	"petiole/internal/fleet/completeness"
	"petiole/node/uplink"
	"petiole/test/scenario"
)

func TestPlantBecomesACluster(t *testing.T) {
	run(t, func(w *world) {
		plant, gateway := w.addPlant()
		w.sell(gateway, 2)
		w.wantPeriod("complete")
		w.Must("age out", w.js(plant).PurgeStream("SALES"))
		w.Must("leave", plant.Leave(false))
		plant.Stop()
		for _, m := range []*scenario.Machine{plant, w.AddHubs("", "b")[0], w.AddHubs("", "c")[0]} {
			m.Configure(`cluster { name: hull, port: 6222, authorization { user: node, password: secret }, nodes: [plant, b, c], routes: ["plant:6222", "b:6222", "c:6222"] }`, "")
			m.Start()
		}
		w.sell(gateway, 2)
		w.wantCheck(plant, "[]")
		token, err := w.office.Replace("plant")
		w.Must("invite again", err)
		w.Must("join again", plant.Join(token))
		w.wantSales()
		w.wantCheck(w.office, "export_lost: edge plant") // for the swap, or for the messages that have aged out
		w.wantCheck(w.office, ").]")                     // there is no computer to collect
		time.Sleep(time.Minute)
		request := periods.CloseRequest{Pattern: "plant", Reason: "clustered"}
		w.Must("close", w.office.Do(periods.CloseCommand, request, &periods.CloseResult{}))
		w.wantPeriod("closed")
		w.wantCheck(w.office, "[]")
	})
}

func TestSiteRefusesAMistypedTarget(t *testing.T) {
	run(t, func(w *world) {
		plant, gateway := w.addPlant()
		w.sell(gateway, 1)
		w.wantPeriod("complete")
		rights := exporting("", "pos.>")
		rights.Exports[0].To = "SALE"
		w.wantError(errorOf(plant.Invite("new", rights)), "SALES feeds head office")
	})
}

func TestTargetWasMistypedBeforeTheSiteExports(t *testing.T) {
	for name, export := range map[string]func(*world, *scenario.Machine){
		"hub join": func(w *world, plant *scenario.Machine) { w.join(plant, w.office, "plant", exporting("SALES")) },
		"beside another reader": func(w *world, plant *scenario.Machine) {
			w.Must("add a consumer", errorOf(w.js(plant).AddConsumer("SALES", &nats.ConsumerConfig{Durable: "local"})))
			w.join(plant, w.office, "plant", exporting("SALES"))
		},
		"variable": func(w *world, plant *scenario.Machine) {
			token, err := w.office.Invite("plant", exporting("SALES"))
			w.Must("invite", err)
			w.T.Setenv(uplink.JoinVariable, token)
			w.restartAsProcess(plant)
		},
		"later plan": func(w *world, plant *scenario.Machine) {
			stock := exporting("", "stock.>")
			stock.Exports[0].Prefix = ""
			w.join(plant, w.office, "plant", stock)
			w.Must("add the export", w.office.Set("plant", registry.Edit{Entries: exporting("SALES")}))
		},
	} {
		t.Run(name, func(t *testing.T) { run(t, func(w *world) { w.mistypeBefore(export) }) })
	}
}

// mistypeBefore gives one of a plant's gateways a wrong target, and then lets the plant export the right one.
func (w *world) mistypeBefore(export func(*world, *scenario.Machine)) {
	plant, gateway, stray, rights := w.Hubs("", "plant")[0], w.Edge("", "gw"), w.Edge("", "stray"), exporting("", "pos.>")
	w.join(gateway, plant, "gw", exporting("", "pos.>"))
	rights.Exports[0].To = "SALE"
	w.join(stray, plant, "stray", rights)
	w.sell(gateway, 1)
	w.sell(stray, 1)
	w.Await("the plant has SALES", func() error { return errorOf(w.js(plant).StreamInfo("SALES")) })
	export(w, plant)
	w.wantCheck(w.office, string(health.ExportUnread))
	sold := time.Now()
	time.Sleep(time.Minute)
	if got := w.period(sold); got != "waiting" {
		w.T.Fatalf("the period is %s without the stray sale", got)
	}
	w.Must("confirm", plant.AckEdges("stray", health.ExportUnread))
	w.wantPeriod("complete")
	plant.Stop()
	plant.Start()
	w.wantPeriod("complete") // the confirmation lasts
}

func TestExportedStreamIsMistyped(t *testing.T) {
	run(t, func(w *world) {
		plant, gateway := w.Hubs("", "plant")[0], w.Edge("", "gw")
		w.join(gateway, plant, "gw", exporting("", "pos.>"))
		w.join(plant, w.office, "plant", exporting("SALE"))
		w.sell(gateway, 1)
		doubted := func() any {
			var r completeness.Report
			w.Must("hub reconcile", w.office.Do(completeness.ReportCommand, completeness.Request{Fresh: true, Until: time.Now()}, &r))
			return r.Absent
		}
		w.shows("the doubts", "map[plant:it exports the stream SALE,", doubted)
		w.Must("confirm", w.office.AckEdges("plant", health.ExportNoSource))
		w.shows("the doubts", "map[]", doubted)
	})
}

func TestRestoredPlantRefusesAGateway(t *testing.T) {
	run(t, func(w *world) {
		plant, _ := w.addPlant()
		w.wantPeriod("complete")
		backup, err := plant.Backup()
		w.Must("back up", err)
		late := w.Edge("", "late")
		w.join(late, plant, "late", exporting("", "pos.>"))
		w.wantPeriod("complete")
		plant.PowerCut()
		plant.Restore(backup)
		plant.Start()
		sign := func() {
			time.Sleep(2 * time.Minute)
			request := periods.CloseRequest{Pattern: "plant", Reason: "restored"}
			w.Must("close", w.office.Do(periods.CloseCommand, request, &periods.CloseResult{}))
		}
		sign()
		time.Sleep(time.Second)
		w.sell(late, 1)
		for sold := time.Now(); time.Since(sold) < 20*time.Minute; time.Sleep(time.Minute) {
			if got := w.period(sold); got != "waiting" {
				w.T.Fatalf("the period is %s without the refused gateway's sale", got)
			}
		}
		w.join(late, plant, "late", exporting("", "pos.>"))
		w.wantSales()
		sign()
		w.wantPeriod("closed")
	})
}
