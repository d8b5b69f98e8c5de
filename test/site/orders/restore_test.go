package orders

import (
	"testing"
	"time"

	"petiole/hub/commands/upkeep"
	"petiole/internal/health"
	"petiole/test/site"
)

// backUp returns a function that restores m to its present state, and starts it.
func (w *world) backUp(m *site.Machine) (restore func()) {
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

func (w *world) accept(at *site.Machine) {
	w.T.Helper()
	request := upkeep.AcceptRequest{Pattern: "*", Streams: []string{ordersStream}}
	w.Must("hub edges accept", at.Do(upkeep.AcceptCommand, request, &upkeep.AcceptResult{}))
}

func TestRestoredHubIsHeldUntilAccepted(t *testing.T) {
	run(t, 1, single, func(w *world) {
		hub := w.office[0]
		received, cancelled := w.send("press"), w.send("lathe")
		restore := w.backUp(hub)
		w.cancel(cancelled)
		press := w.start("press")
		press.gets(moment, received)
		press.switchOff()
		offered, dropped := w.send("lathe"), w.send("press")
		restore()
		w.alarms(hub, health.ImportHeld, ordersStream)

		later := w.send("lathe")
		lathe := w.start("lathe")
		lathe.gets(2*time.Minute, offered)
		w.says(received, "received: by press at gw1")
		w.says(cancelled, "waiting")
		w.says(later, "waiting: at the hub")

		w.cancel(cancelled)
		w.accept(hub)
		lathe.gets(time.Minute, later)
		w.says(later, "received")
		press.connect(w.gateways[0].computer)
		press.gets(time.Minute)
		if rows := w.list(hub, dropped.text); len(rows) > 0 {
			t.Errorf("the hub lists an order that it has forgotten: %+v", rows)
		}
	})
}

// The restored hub gives a new order the number of one that has its receipt.
func TestReusedNumberIsANewOrder(t *testing.T) {
	run(t, 1, single, func(w *world) {
		hub, gw, press := w.office[0], w.gateways[0], w.start("press")
		restore := w.backUp(hub)
		press.gets(moment, w.send("press"))
		press.switchOff()
		w.cutOff(gw.computer)
		restore()
		second := w.send("press")
		w.Net.Heal()
		w.alarms(hub, health.ImportHeld, ordersStream)
		w.accept(hub)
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
		w.alarms(w.plant[0], health.ImportHeld, ordersStream)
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
				w.alarms(office, health.ImportHeld, ordersStream)
				w.accept(office)
				w.alarms(office, health.ImportLost, "an edge of the site that is offline or held may still deliver them")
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
		w.alarms(office, health.ImportHeld, ordersStream)
		w.accept(office)
		time.Sleep(time.Minute)

		restorePlant := w.backUp(plant)
		w.cancel(cancelled)
		time.Sleep(moment)
		w.Cut(plant, office)
		restorePlant()
		w.alarms(plant, health.ImportHeld, ordersStream)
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
