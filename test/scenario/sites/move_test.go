package sites

import (
	"fmt"
	"testing"

	"petiole/hub/fleet/registry"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/node/uplink"
)

func TestGatewayMovesBelowAPlant(t *testing.T) {
	for noResend, atPlant := range map[bool]string{true: "[sale-3 sale-4]", false: "[sale-0 sale-1 sale-2 sale-3 sale-4]"} {
		t.Run(fmt.Sprint(noResend), func(t *testing.T) {
			run(t, func(w *world) {
				gw, plant := w.addPlainGateway("gw", w.office, plan.ExportSettings{Keep: "7d"}), w.Hubs("", "plant")[0]
				w.sell(gw, 3)
				w.wantLedger(3, 0, 0)
				w.Cut(gw, w.office)
				w.sell(gw, 1)
				if n := uplink.Kept(gw.Node().Status().Hub); n != 3 {
					t.Errorf("the gateway counts %d kept messages, want 3", n)
				}
				backup, err := plant.Backup()
				w.Must("back up", err)
				join := func() {
					rights := exporting("", "pos.>")
					rights.Exports[0].Keep = "7d"
					token, err := plant.Invite("gw", rights)
					w.Must("invite", err)
					w.Must("join", gw.JoinWith(token, config.Choices{NoResend: noResend}))
				}
				check := func() {
					quiesce()
					w.shows("the plant's stream", atPlant, func() any { return w.payloads(plant, "SALES") })
					w.wantCheck(gw, "[]")
				}
				join()
				w.sell(gw, 1)
				check()
				w.wantCheck(plant, "[]")
				gw.PowerCut()
				gw.Start()
				check()

				// The same hub gets what it has lost, even with the flag.
				plant.Kill()
				plant.Restore(backup)
				plant.Start()
				join()
				check()
			})
		})
	}
}

func TestClusteredShopMovesBelowAPlant(t *testing.T) {
	for noResend, atPlant := range map[bool]string{true: "[sale-3 sale-4]", false: "[sale-0 sale-1 sale-2 sale-3 sale-4]"} {
		t.Run(fmt.Sprint(noResend), func(t *testing.T) {
			runPlannedShop(t, func(s *shop) {
				plant := s.Hubs("", "plant")[0]
				holder, other, _ := s.roles()
				s.sell(holder, 3)
				s.wantLedger(3, 0, 0)
				s.Cut(s.office, s.nodes...)
				s.sell(holder, 1)
				token, err := plant.Invite("leeds", registry.Rights{Exports: commonPlan().Exports})
				s.Must("invite", err)
				s.Must("join", other.JoinWith(token, config.Choices{NoResend: noResend}))
				s.shows("the unsent sale", "sale-3]", func() any { return s.payloads(plant, "SALES") })

				holder.Kill() // the next link leader must leave out the same
				s.sell(other, 1)
				quiesce()
				s.shows("the plant's stream", atPlant, func() any { return s.payloads(plant, "SALES") })
			})
		})
	}
}

func TestOnlyAResendWarnsOfRepeats(t *testing.T) {
	for _, noResend := range []bool{true, false} {
		t.Run(fmt.Sprint(noResend), func(t *testing.T) {
			run(t, func(w *world) {
				gw := w.addPlainGateway("gw", w.office, plan.ExportSettings{Keep: "7d"})
				plant := w.Hubs(`deliver: [{ stream: SALES, subjects: "*.pos.>" }]`, "plant")[0]
				w.sell(gw, 3)
				w.wantLedger(3, 0, 0)
				w.join(plant, w.office, "plant", exporting("SALES"))
				rights := exporting("", "pos.>")
				rights.Exports[0].Keep = "7d"
				token, err := plant.Invite("gw", rights)
				w.Must("invite", err)
				w.Cut(gw, w.office) // one that answers needs no resend
				w.Must("join", gw.JoinWith(token, config.Choices{NoResend: noResend}))
				w.sell(gw, 1)
				quiesce()
				if noResend {
					w.wantCheck(plant, "[]")
					w.Must("delete the stream", w.js(plant).DeleteStream("SALES")) // the new sale comes again
					w.sell(gw, 1)
				}
				w.wantCheck(plant, "site_repeats")
				w.wantCheck(plant, "delivery_repeats")
			})
		})
	}
}

func TestRebuiltHubGetsTheBacklogDespiteNoResend(t *testing.T) {
	run(t, func(w *world) {
		plant := w.Hubs("", "plant")[0]
		gw := w.addPlainGateway("gw", plant, plan.ExportSettings{Keep: "7d"})
		w.sell(gw, 2)
		w.shows("the first stream", "[sale-0 sale-1]", func() any { return w.payloads(plant, "SALES") })
		plant.Stop()
		plant.ReplaceDisk(nil)
		plant.Start()
		token, err := plant.Invite("gw", exporting("", "pos.>"))
		w.Must("invite", err)
		w.Must("join", gw.JoinWith(token, config.Choices{NoResend: true}))
		w.shows("the new stream", "[sale-0 sale-1]", func() any { return w.payloads(plant, "SALES") })
	})
}
