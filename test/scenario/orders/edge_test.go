package orders

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
)

// restartOffline gives a gateway a power cut, and cuts its link.
func (w *world) restartOffline(g *gateway) {
	g.PowerCut()
	w.cutOff(g.computer)
	g.Start()
}

func TestStartedEdgeWaitsAMinuteForItsHub(t *testing.T) {
	for name, returns := range map[string]bool{"the link returns": true, "it stays down": false} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, single, func(w *world) {
				gw := w.gateways[0]
				cancelled, open := w.send("press"), w.send("press")
				time.Sleep(moment)
				w.restartOffline(gw)
				press := w.start("press")
				if c := w.cancel(cancelled); !slices.Equal(c.Unconfirmed, []string{"gw1"}) {
					t.Errorf("the cancellation names %v, want gw1", c.Unconfirmed)
				}
				press.gets(10 * time.Second)
				if returns {
					w.Net.Heal()
					press.gets(30*time.Second, open)
				} else {
					press.gets(40 * time.Second)
					press.gets(15*time.Second, cancelled, open)
					w.Net.Heal()
					w.says(cancelled, "received: by press at gw1, although it was cancelled")
				}
				w.checkLaw()
			})
		})
	}
}

func TestRestartedEdgeKnowsItsReceipts(t *testing.T) {
	run(t, 1, single, func(w *world) {
		gw := w.gateways[0]
		j := w.send("press")
		time.Sleep(moment)
		w.cutOff(gw.computer)
		press := w.start("press")
		press.gets(moment, j)
		w.restartOffline(gw)
		press.gets(3 * time.Minute)
		w.Net.Heal()
		w.checkLaw()
	})
}

func TestPowerCutRepeatsOnlyTheOrderInFlight(t *testing.T) {
	run(t, 1, single, func(w *world) {
		gw := w.gateways[0]
		first, second, third := w.send("press"), w.send("press"), w.send("press")
		time.Sleep(moment)
		w.cutOff(gw.computer)
		press := w.addMachine("press")
		press.delay = time.Second
		press.connect(gw.computer)
		press.gets(press.delay-time.Millisecond, first)
		slowDisk(gw.Machine, 400*time.Millisecond)
		press.gets(300 * time.Millisecond)
		press.gets(press.delay, second)
		gw.PowerCut()
		gw.Start()
		w.Net.Heal()
		w.says(third, "received")
		w.checkLaw()
	})
}

func TestCancellationOutlastsAPowerCut(t *testing.T) {
	run(t, 1, layout{nodes: 1, within: time.Hour, gatewayStore: lazySync}, func(w *world) {
		for range 4 {
			j := w.send("press")
			time.Sleep(time.Minute)
			if c := w.cancel(j); len(c.Unconfirmed) > 0 {
				w.T.Fatalf("%v has not confirmed the cancellation", c.Unconfirmed)
			}
			w.restartOffline(w.gateways[0])
			press := w.start("press")
			press.gets(2 * time.Minute)
			press.switchOff()
			w.Net.Heal()
			time.Sleep(time.Minute)
		}
	})
}

func TestLinkedEdgeGoesByTheHubsClock(t *testing.T) {
	for _, ahead := range []time.Duration{-48 * time.Hour, 48 * time.Hour} {
		t.Run(fmt.Sprint(ahead), func(t *testing.T) {
			run(t, 1, layout{nodes: 1, within: 10 * time.Minute}, func(w *world) {
				gw := w.gateways[0]
				gw.Stop()
				gw.Clock = ahead
				overdue := w.send("press")
				time.Sleep(7 * time.Minute)
				gw.Start()
				due := w.send("press")
				time.Sleep(time.Minute)
				w.cutOff(gw.computer) // it remembers that clock
				time.Sleep(3 * time.Minute)
				w.start("press").gets(moment, due)
				w.Net.Heal()
				w.says(overdue, "not delivered: press did not acknowledge it in time at gw1")
				w.checkLaw()
			})
		})
	}
}

// After a start without a link, a clock that is far behind would let an overdue order run.
func TestOfflineEdgeDistrustsAClockInThePast(t *testing.T) {
	run(t, 1, layout{nodes: 1, within: 10 * time.Minute}, func(w *world) {
		gw := w.gateways[0]
		w.send("press")
		time.Sleep(w.within)
		due := w.send("press")
		time.Sleep(moment)
		gw.Clock = -48 * time.Hour
		w.restartOffline(gw)
		press := w.start("press")
		press.gets(5 * time.Minute)
		w.Net.Heal()
		press.gets(2*time.Minute, due)
		w.checkLaw()
	})
}

// The hub's time is old when it arrives, if the line stalls meanwhile.
func TestSlowLineGivesAnOrderNoMoreTime(t *testing.T) {
	run(t, 1, layout{nodes: 1, within: 10 * time.Minute}, func(w *world) {
		gw := w.gateways[0]
		gw.Stop()
		w.Net.Slow(w.office[0].Name, gw.Name, 2*time.Second)
		gw.Start()
		j := w.send("press")
		w.says(j, "waiting: at gw1")
		time.Sleep(time.Until(j.acked.Add(w.within)))
		w.start("press").gets(time.Minute)
	})
}

func TestCollectedComputerSendsReceiptsAndOffersNothing(t *testing.T) {
	eachHub(t, func(w *world) {
		gw := w.gateways[0]
		old := gw.computer
		received, open := w.send("press"), w.send("lathe")
		time.Sleep(moment)
		w.cutOff(old)
		w.start("press").gets(moment, received)
		time.Sleep(2 * time.Minute)
		w.swap(gw)
		if len(old.listed) != 2 {
			w.T.Errorf("`edges replace` lists %v, want both orders", old.listed)
		}
		w.Net.Heal()
		w.says(received, "received: by press at gw1")

		lathe := w.addMachine("lathe")
		lathe.connect(old)
		lathe.gets(2 * time.Minute)
		old.PowerCut()
		w.cutOff(old)
		old.Start()
		lathe.gets(3 * time.Minute)
		lathe.connect(gw.computer)
		lathe.gets(moment, open)
		w.checkLaw()
	})
}

func TestRevokedComputerOffersNothing(t *testing.T) {
	eachHub(t, func(w *world) {
		gw := w.gateways[0]
		j := w.send("press")
		time.Sleep(moment)
		w.Must("revoke", w.office[0].Do(upkeep.RevokeCommand, "gw1", &upkeep.Revocation{}))
		time.Sleep(time.Minute) // the edge learns it when it dials again
		press := w.start("press")
		press.gets(2 * time.Minute)
		w.restartOffline(gw)
		press.gets(3 * time.Minute)
		w.says(j, "not delivered: no edge takes this subject")
		w.alarms(w.office[0], health.OrderUndelivered, "order 1 on")
	})
}

// Open orders, overdue ones and receipts cost an idle link nothing.
func TestIdleLinkStaysIdle(t *testing.T) {
	run(t, 1, layout{nodes: 1, within: 3 * time.Hour}, func(w *world) {
		hub := w.office[0]
		plain := w.Edge(gatewaySettings, "plain")
		token, err := hub.Invite("plain", registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}})
		w.Must("invite", err)
		w.Must("join", plain.Join(token))
		w.start("lathe")
		for range 20 {
			w.send("press")
			w.send("lathe")
		}
		w.Must("publish", w.publish(hub, &job{gateway: "gw1", addressee: "press", expiry: 30 * time.Minute}))
		bytes := func(name string) int64 { return w.Net.Bytes(name, hub.Name) + w.Net.Bytes(hub.Name, name) }
		time.Sleep(10 * time.Minute)
		withOrders, without := -bytes("gw1"), -bytes("plain")
		time.Sleep(time.Hour)
		withOrders, without = withOrders+bytes("gw1"), without+bytes("plain")
		t.Logf("bytes in an hour: %d with orders, and %d without", withOrders, without)
		if withOrders > without+without/20 {
			t.Fail()
		}
	})
}
