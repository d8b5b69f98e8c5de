package orders

import (
	"cmp"
	"errors"
	"testing"
	"time"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/nodes"
	"petiole/internal/base/health"
	"petiole/test/scenario"
)

// backUp returns a function that restores m to its present state, and starts it.
func (w *world) backUp(m *scenario.Machine) (restore func()) {
	time.Sleep(moment)
	backup, err := m.Backup()
	w.Must("back up "+m.Name, err)
	return func() {
		time.Sleep(moment)
		m.Kill()
		m.Restore(backup)
		m.Start()
	}
}

func (w *world) accept(at *scenario.Machine) {
	w.T.Helper()
	w.acceptFor(at, "*")
}

func (w *world) acceptFor(at *scenario.Machine, pattern string) {
	w.T.Helper()
	request := upkeep.AcceptRequest{Pattern: pattern, Streams: []string{ordersStream}}
	w.Must("hub edges accept", at.Do(upkeep.AcceptCommand, request, &upkeep.AcceptResult{}))
}

func TestRestoredHubIsHeldUntilAccepted(t *testing.T) {
	run(t, 1, single, func(w *world) {
		office := w.office[0]
		received, cancelled := w.send("press"), w.send("lathe")
		restore := w.backUp(office)
		w.cancel(cancelled)
		press := w.start("press")
		press.gets(moment, received)
		press.switchOff()
		offered, dropped := w.send("lathe"), w.send("press")
		restore()
		w.alarms(office, health.ImportHeld, heldCopy)

		later := w.send("lathe")
		lathe := w.start("lathe")
		lathe.gets(2*time.Minute, offered)
		w.says(received, "received: by press at gw1")
		w.says(cancelled, "waiting")
		w.says(later, "waiting: at the hub")

		w.cancel(cancelled)
		w.accept(office)
		lathe.gets(time.Minute, later)
		w.says(later, "received")
		press.connect(w.gateways[0].computer)
		press.gets(time.Minute)
		if rows := w.list(office, dropped.text); len(rows) > 0 {
			t.Errorf("the hub lists an order that it has forgotten: %+v", rows)
		}
	})
}

// Parts of the alarms after a restore: the hub's own, and that of an edge which knows better.
const (
	forgetful = "may have forgotten the orders and cancellations since "
	heldCopy  = "the protected copy stays as it is"
)

func (w *world) holdsNothing(at *scenario.Machine) {
	w.T.Helper()
	time.Sleep(time.Minute)
	if held := w.failing(at, health.ImportHeld); len(held) > 0 {
		w.T.Fatalf("%s holds orders: %s", at.Name, messages(held))
	}
}

// No edge has seen what the hub forgets. The second round's backup has the first round's acceptance.
func TestRestoreAwaitsAcceptanceWithoutAnEdge(t *testing.T) {
	for name, l := range map[string]layout{"hub": single, "head office": withPlant} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, l, func(w *world) {
				office, below, press := w.office[0], w.plant, w.start("press")
				if below == nil {
					below = []*scenario.Machine{w.gateways[0].Machine, w.gateways[1].Machine}
				}
				for range 2 {
					w.Cut(office, below...)
					cancelled, kept := w.send("press"), w.send("press")
					restore := w.backUp(office)
					asOf := time.Now().UTC().Format("2006-01-02 15:04")
					time.Sleep(2 * time.Minute)
					w.cancel(cancelled)
					restore()
					w.alarms(office, health.ImportHeld, forgetful+asOf)

					office.Stop()
					office.Start()
					w.Net.Heal()
					press.gets(5 * time.Minute)
					w.alarms(office, health.ImportHeld, forgetful+asOf)
					w.cancel(cancelled)
					resent := w.send("press")
					w.accept(office)
					press.gets(time.Minute, kept, resent)
					w.holdsNothing(office)
				}
			})
		})
	}
}

func TestAcceptanceCoversEdgesThatLinkLater(t *testing.T) {
	run(t, 1, single, func(w *world) {
		office, gw, press := w.office[0], w.gateways[0], w.start("press")
		w.cutOff(gw.computer)
		kept := w.send("press")
		w.backUp(office)()
		w.alarms(office, health.ImportHeld, forgetful)
		w.acceptFor(office, "gw2")
		time.Sleep(time.Minute)
		w.alarms(office, health.ImportHeld, forgetful)
		w.accept(office)
		w.holdsNothing(office)

		office.PowerCut()
		office.Start()
		w.Net.Heal()
		press.gets(2*time.Minute, kept)
		w.holdsNothing(office)
		w.checkLaw()
	})
}

// An edge that the restore has not set back keeps its orders, and still hears of cancellations.
func TestCancellationReachesAnEdgeBeforeTheAcceptance(t *testing.T) {
	run(t, 1, single, func(w *world) {
		office := w.office[0]
		cancelled, fetched := w.send("press"), w.send("press")
		w.backUp(office)()
		later := w.send("press")
		time.Sleep(time.Minute)
		if c := w.cancel(cancelled); len(c.Unconfirmed) > 0 {
			t.Errorf("%v have not confirmed the cancellation", c.Unconfirmed)
		}
		press := w.start("press")
		press.gets(time.Minute, fetched)
		w.says(later, "waiting: at the hub")
		w.accept(office)
		press.gets(time.Minute, later)
		w.checkLaw()
	})
}

// The backup lacks the epoch of a restart, so the edge must build its copy again.
func TestEdgeKeepsItsOrdersUntilItCanRebuild(t *testing.T) {
	run(t, 1, single, func(w *world) {
		office, fetched := w.office[0], w.send("press")
		restore := w.backUp(office)
		office.Stop()
		office.Start()
		time.Sleep(time.Minute)
		restore()
		later := w.send("press")
		time.Sleep(time.Minute)
		press := w.start("press")
		press.gets(time.Minute, fetched)
		w.accept(office)
		press.gets(time.Minute, later)
		w.holdsNothing(office)
	})
}

func TestNewComputerAwaitsTheAcceptance(t *testing.T) {
	run(t, 1, single, func(w *world) {
		office, gw, open := w.office[0], w.gateways[0], w.send("press")
		w.backUp(office)()
		gw.PowerCut()
		gw.scrapped = true
		w.swap(gw)
		press := w.start("press")
		press.gets(5 * time.Minute)
		w.accept(office)
		press.gets(time.Minute, open)
	})
}

func TestRestoredSiteAwaitsAcceptance(t *testing.T) {
	run(t, 1, withPlant, func(w *world) {
		plant, press := w.plant[0], w.start("press")
		w.cutOff(w.gateways[0].computer)
		cancelled, kept := w.send("press"), w.send("press")
		restore := w.backUp(plant)
		w.cancel(cancelled)
		restore()
		w.alarms(plant, health.ImportHeld, forgetful)
		w.Net.Heal()
		press.gets(5 * time.Minute)
		w.accept(plant)
		press.gets(time.Minute, kept)
		w.holdsNothing(plant)
	})
}

func TestRecoveredClusterAwaitsAcceptance(t *testing.T) {
	run(t, 1, layout{nodes: 3, within: time.Hour}, func(w *world) {
		node, press := w.office[0], w.start("press")
		w.cutOff(w.gateways[0].computer)
		cancelled, kept := w.send("press"), w.send("press")
		restore := w.backUp(node)
		w.cancel(cancelled)
		w.office[1].PowerCut()
		w.office[2].PowerCut()
		restore()
		w.Await("the recovery", func() error {
			return node.Do(nodes.RecoverCommand, nodes.RecoverRequest{Force: true}, &[]nodes.Recovery{})
		})
		w.alarms(node, health.ImportHeld, forgetful+"order 2 was sent")
		w.Net.Heal()
		press.gets(5 * time.Minute)
		w.cancel(cancelled)
		w.accept(node)
		press.gets(time.Minute, kept)
		w.holdsNothing(node)
	})
}

func TestRestoredNodeThatCatchesUpHoldsNothing(t *testing.T) {
	run(t, 1, layout{nodes: 3, within: time.Hour}, func(w *world) {
		node := w.office[0]
		w.backUp(node)()
		time.Sleep(2 * time.Minute)
		w.Await("the restored node's lead", func() error {
			if leader, _ := w.leader(w.office, ordersStream); leader == node {
				return nil
			}
			_, err := w.request(node, "$JS.API.STREAM.LEADER.STEPDOWN."+ordersStream, `{"placement":{"preferred":"a"}}`)
			return cmp.Or(err, errors.New("another node leads"))
		})
		w.holdsNothing(node)
		w.start("press").gets(time.Minute, w.send("press"))
	})
}

// The restored hub gives a new order the number of one that has its receipt.
func TestReusedNumberIsANewOrder(t *testing.T) {
	run(t, 1, single, func(w *world) {
		office, gw, press := w.office[0], w.gateways[0], w.start("press")
		restore := w.backUp(office)
		press.gets(moment, w.send("press"))
		press.switchOff()
		w.cutOff(gw.computer)
		restore()
		second := w.send("press")
		w.Net.Heal()
		w.alarms(office, health.ImportHeld, heldCopy)
		w.accept(office)
		w.says(second, "waiting: at gw1")
		gw.Stop()
		gw.Start()
		press.connect(gw.computer)
		press.gets(time.Minute, second)
		w.checkLaw()
	})
}

func TestRestoredSiteRepeatsNothing(t *testing.T) {
	run(t, 1, withPlant, func(w *world) {
		first := w.send("press")
		restore := w.backUp(w.plant[0])
		press := w.start("press")
		press.gets(moment, first, w.send("press"))
		restore()
		later := w.send("press")
		w.alarms(w.plant[0], health.ImportHeld, heldCopy)
		w.accept(w.plant[0])
		press.gets(2*time.Minute, later)
		w.checkLaw()
	})
}

func TestAcceptanceReachesThroughASite(t *testing.T) {
	for name, offline := range map[string]bool{"linked gateway": false, "offline gateway": true} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, withPlant, func(w *world) {
				office, plant, gw := w.office[0], w.plant[0], w.gateways[0]
				kept := w.send("press")
				restore := w.backUp(office)
				w.send("press") // head office forgets it
				restore()
				if offline {
					w.cutOff(gw.computer)
				}
				w.alarms(office, health.ImportHeld, heldCopy)
				w.accept(office)
				w.alarms(office, health.ImportLost, "if it is a site, first wait until")
				if offline {
					plant.Stop()
					plant.Start()
					w.Net.Heal()
				}
				again := w.send("press")
				time.Sleep(2 * time.Minute)
				w.start("press").gets(moment, kept, again)
				if held := w.failing(plant, health.ImportHeld); len(held) > 0 {
					t.Errorf("the site holds its edges: %s", messages(held))
				}
			})
		})
	}
}

// The site's backup has head office's acceptance. It must not bring back an order that was cancelled later.
func TestAcceptanceDoesNotCoverALaterRestoreOfTheSite(t *testing.T) {
	run(t, 1, withPlant, func(w *world) {
		office, plant := w.office[0], w.plant[0]
		cancelled := w.send("press")
		restoreOffice := w.backUp(office)
		w.send("press")
		restoreOffice()
		w.alarms(office, health.ImportHeld, heldCopy)
		w.accept(office)
		time.Sleep(time.Minute)

		restorePlant := w.backUp(plant)
		w.cancel(cancelled)
		time.Sleep(moment)
		w.Cut(plant, office)
		restorePlant()
		w.alarms(plant, health.ImportHeld, heldCopy)
		w.start("press").gets(2 * time.Minute)
	})
}

func TestRestoredEdgeWaitsForItsHub(t *testing.T) {
	run(t, 1, single, func(w *world) {
		gw := w.gateways[0]
		received, cancelled, open := w.send("press"), w.send("lathe"), w.send("lathe")
		restore := w.backUp(gw.Machine)
		press := w.start("press")
		press.gets(moment, received)
		w.cancel(cancelled)
		w.cutOff(gw.computer)
		restore()
		lathe := w.start("lathe")
		lathe.gets(10 * time.Minute)
		gw.PowerCut()
		gw.Start()
		lathe.gets(10 * time.Minute)

		w.Net.Heal()
		lathe.gets(2*time.Minute, open)
		press.gets(0)

		// Once it has heard its hub, it waits only a minute again.
		lathe.switchOff()
		later := w.send("lathe")
		time.Sleep(moment)
		w.restartOffline(gw)
		lathe.connect(gw.computer)
		lathe.gets(time.Minute+moment, later)
		w.Net.Heal()
		w.checkLaw()
	})
}

// The alarm must not tell the operator to repeat an order that has run.
func TestForgottenOrderIsReceivedBeforeTheAcceptance(t *testing.T) {
	run(t, 1, layout{nodes: 1, within: time.Hour}, func(w *world) {
		office := w.office[0]
		restore := w.backUp(office)
		forgotten := w.send("press")
		time.Sleep(moment)
		restore()
		w.alarms(office, health.ImportHeld, heldCopy)
		w.start("press").gets(time.Minute, forgotten)
		w.accept(office)
		w.alarms(office, health.ImportLost, "send again only those that `hub orders TEXT` does not find")
		w.says(forgotten, "received")
	})
}
