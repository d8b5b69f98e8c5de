package hours

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/periods"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/effort"
	"petiole/test/scenario"
)

// Simulated time is not free, so these shops close late and open early. No quarter of an hour has their times.
const lateHours = "00:20-23:50"

func runEvening(t *testing.T, script func(*scenario.Site)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		sleepUntil("03-29 23:40")
		script(s)
	})
}

func TestNight(t *testing.T) {
	runEvening(t, func(s *scenario.Site) {
		c := newChain(s, "hub")
		c.open(lateHours)
		ely, leeds, york := c.addShop("ely"), c.addShop("leeds"), c.addShop("york")
		sleepUntil("03-29 23:46")
		leeds.Stop()
		sleepUntil("03-29 23:49")
		time.Sleep(45 * time.Second) // the hub notices it only after the closing time
		s.Cut(ely, c.hubs...)
		sleepUntil("03-29 23:51")
		york.PowerCut()

		s.Cut(leeds, c.hubs...)
		leeds.Start()
		c.sell(leeds, 4)
		leeds.Stop()
		sleepUntil("03-30 00:05")
		c.want("ely waiting, leeds closed, york closed", "edge ely: Call the shop")

		s.Net.Heal()
		leeds.Start()
		const late = "edge leeds: Run the reports of 2027-03-29 again: up to 4 messages for SALES"
		c.want("ely complete, leeds complete, york closed", late)
		c.hub().Kill()
		c.hubs[0].Start()
		c.want("ely complete, leeds complete, york closed", late)
		s.Must("acknowledge", c.hub().AckEdges("leeds", health.ExportLate))
		c.want("ely complete, leeds complete, york closed")

		sleepUntil("03-30 00:21")
		c.want("ely complete, leeds complete, york waiting", "edge york: Call the shop")
		s.Cut(york, c.hubs...)
		york.Start()
		c.sell(york, 1)
		s.Net.Heal()
		c.want("ely complete, leeds complete, york complete")
	})
}

func TestExportAddedAtNight(t *testing.T) {
	const file = `groups: [{ edges: ["*"], exports: [{ subjects: ["stock.>"], to: STOCK }, %s] }]
hours: [{ edges: ["*"], zone: "Europe/London", open: %q, close: [STOCK, %s] }]`
	without := fmt.Sprintf(file, "", lateHours, "")
	with := fmt.Sprintf(file, `{ subjects: ["pos.>"], to: SALES, keep: "7d", origin: true }`, lateHours, "SALES")
	runEvening(t, func(s *scenario.Site) {
		c := newChain(s, "hub")
		c.apply(without)
		leeds, york := c.admit(c.Edge("", "leeds")), c.admit(c.Edge("", "york"))
		c.addStream(c.hub(), "SALES") // a sink answers only once its stream exists
		c.addStream(leeds, "OWN", "pos.>")
		c.sell(leeds, 2)
		sleepUntil("03-29 23:51")
		leeds.Stop()
		sleepUntil("03-29 23:55")
		york.PowerCut() // the hub has yet to notice it
		c.apply(with)
		sleepUntil("03-30 00:01")
		c.want("leeds closed, york closed")
		c.hub().Kill()
		c.hubs[0].Start()
		c.want("leeds closed, york closed")
		leeds.Start()
		york.Start()
		c.want("leeds complete, york complete", "edge leeds: Run the reports of 2027-03-29 again: up to 2 messages")
		s.Must("acknowledge", c.hub().AckEdges("leeds", health.ExportLate))

		// An export that is put back rests too.
		c.apply(without)
		sleepUntil("03-30 00:25")
		c.apply(strings.Replace(without, lateHours, "00:20-00:30", 1))
		sleepUntil("03-30 00:31")
		york.Stop()
		sleepUntil("03-30 00:33")
		c.apply(strings.Replace(with, lateHours, "00:20-00:30", 1))
		sleepUntil("03-30 00:35")
		c.want("leeds complete, york closed")
	})
}

func TestRestOutlastsEachLeader(t *testing.T) {
	runEvening(t, func(s *scenario.Site) {
		c := newChain(s, "a", "b", "c")
		c.open(lateHours)
		york := c.addShop("york")
		sleepUntil("03-29 23:51")
		york.PowerCut()
		time.Sleep(2 * time.Minute)
		for _, node := range c.hubs {
			node.Kill()
			time.Sleep(time.Minute)
			node.Start()
			c.want("york closed")
		}
	})
}

func TestRestoreDuringARest(t *testing.T) {
	runEvening(t, func(s *scenario.Site) {
		c := newChain(s, "hub")
		c.open(lateHours)
		hub, york := c.hub(), c.addShop("york")
		sleepUntil("03-29 23:51")
		york.PowerCut()
		sleepUntil("03-29 23:55")
		c.want("york closed")
		backup, err := hub.Backup()
		s.Must("back up", err)
		sleepUntil("03-30 00:05")
		hub.Stop()
		hub.Restore(backup)
		hub.Start()
		time.Sleep(time.Minute)
		s.Must("acknowledge the restore", hub.Ack(""))
		c.want("york closed")
		york.Start()
		c.want("york complete")
	})
}

func TestPauseBeginsLater(t *testing.T) {
	runEvening(t, func(s *scenario.Site) {
		c := newChain(s, "hub")
		c.open("00:00-23:50")
		york := c.addShop("york")
		req := upkeep.ProfileRequest{Pattern: "york", From: at("03-29 23:43"), Until: at("03-29 23:55"), Close: new("refit")}
		s.Must("pause", c.hub().Do(upkeep.PauseCommand, req, &[]upkeep.ProfileResult{}))
		sleepUntil("03-29 23:44")
		york.PowerCut()
		sleepUntil("03-29 23:46")
		c.want("york closed")
		sleepUntil("03-29 23:57")
		c.want("york closed")
		sleepUntil("03-30 00:01")
		c.want("york waiting", "edge york: Call the shop")
	})
}

func TestPlantRestsWithItsGateways(t *testing.T) {
	runEvening(t, func(s *scenario.Site) {
		office, plant := newChain(s, "office"), &chain{s, s.Hubs("", "plant")}
		plant.open(lateHours)
		plant.addStream(plant.hub(), "SALES")
		first, second := plant.addShop("gw-1"), plant.addShop("gw-2")
		office.admit(plant.hub(), plan.Export{Stream: "SALES", To: "SALES"})
		sleepUntil("03-29 23:51")
		first.Stop()
		second.PowerCut()
		sleepUntil("03-30 00:05")
		if got, err := office.states(at("03-30 00:00")); got != "plant closed" {
			t.Fatalf("the day is %s, %v", got, err)
		}
		office.want("plant closed")
		first.Start()
		office.want("plant closed")
		second.Start()
		office.want("plant complete")

		if got := fmt.Sprint(office.open("12:00-13:00").Notes); !strings.Contains(got, "its time stays open") {
			t.Errorf("the notes are %s", got)
		}
		plant.hub().Stop()
		time.Sleep(time.Minute)
		office.want("plant waiting", "edge plant: Call the site")
		if got := office.pause("plant", "03-31 00:00")[0]; !got.StaysOpen {
			t.Errorf("the pause gives %+v", got)
		}
		office.want("plant waiting")
	})
}

func TestClusteredShopRests(t *testing.T) {
	runEvening(t, func(s *scenario.Site) {
		c := newChain(s, "hub")
		c.open(lateHours)
		nodes := s.Hubs("", "york", "york-2", "york-3")
		c.sell(c.admit(nodes[0]), 1)
		sleepUntil("03-29 23:51")
		for _, node := range nodes {
			node.Stop()
		}
		sleepUntil("03-30 00:05")
		c.want("york closed")
		c.hub().Kill()
		c.hubs[0].Start()
		c.want("york closed")
		sleepUntil("03-30 00:21")
		c.want("york waiting", "edge york: Call the site")
		for _, node := range nodes {
			node.Start()
		}
		c.want("york complete")
	})
}

// The check, the list of edges and the periods follow the hours that were in force at each moment.
func TestHoursChangeDuringAnAbsence(t *testing.T) {
	runEvening(t, func(s *scenario.Site) {
		c := newChain(s, "hub")
		c.open(lateHours)
		york := c.addShop("york")
		sleepUntil("03-29 23:51")
		york.Stop()
		sleepUntil("03-30 00:05")
		c.open("00:20-24:00")
		c.want("york closed")

		sleepUntil("03-30 00:31")
		const alarm = "edge york: Call the shop"
		c.want("york waiting", alarm)
		notes := c.open(lateHours + "; Mar 30 off").Notes
		if got := fmt.Sprint(notes); !strings.Contains(got, "it is away already") {
			t.Errorf("the notes are %s", got)
		}
		time.Sleep(time.Minute)
		c.want("york waiting", alarm)
		if got := c.pause("york", "03-31 00:00")[0].ClosesFrom; got.Sub(at("03-29 23:51")).Abs() > time.Second {
			t.Errorf("the pause signs from %v", got)
		}
		c.want("york closed")
	})
}

func TestPatternSignsNoEarlierOutage(t *testing.T) {
	runEvening(t, func(s *scenario.Site) {
		c := newChain(s, "hub")
		c.open(lateHours)
		hull, york := c.addShop("hull"), c.addShop("york")
		sleepUntil("03-29 23:46")
		hull.PowerCut()
		sleepUntil("03-29 23:51")
		york.PowerCut()
		sleepUntil("03-29 23:55")
		if got := c.pause("*", "03-31 00:00")[0].ClosesFrom; got.Before(at("03-29 23:55")) {
			t.Errorf("the pause signs from %v", got)
		}
		sleepUntil("03-30 00:21")
		c.want("hull waiting, york closed")
	})
}

func TestSeveralNamesSignTheirWaitingTime(t *testing.T) {
	runEvening(t, func(s *scenario.Site) {
		c := newChain(s, "hub")
		c.open(lateHours)
		shops := []*scenario.Machine{c.addShop("ely"), c.addShop("hull"), c.addShop("york")}
		sleepUntil("03-29 23:46")
		for _, shop := range shops {
			shop.PowerCut()
		}
		sleepUntil("03-29 23:55")
		c.pause("*", "03-31 00:00")
		req := periods.CloseRequest{Names: []string{"ely", "york"}, Reason: "holiday"}
		c.Must("close", c.hub().Do(periods.CloseCommand, req, &periods.CloseResult{}))
		c.want("ely closed, hull waiting, york closed")
	})
}

// The weekend has a holiday, and summer time begins.
func TestEaster(t *testing.T) {
	effort.Long(t)
	scenario.Run(t, 1, func(s *scenario.Site) {
		sleepUntil("03-27 16:00")
		c := newChain(s, "hub")
		c.open("Mo-Sa 09:00-17:00; 2027 Mar 29 off")
		leeds, york := c.addShop("leeds"), c.addShop("york")
		sleepUntil("03-27 16:40")
		leeds.Stop()
		sleepUntil("03-27 17:01")
		york.PowerCut()
		for _, night := range []string{"03-28 00:05", "03-29 00:05", "03-30 00:05", "03-30 08:55"} {
			sleepUntil(night)
			c.want("leeds closed, york closed")
		}
		leeds.Start()
		sleepUntil("03-30 09:01")
		c.want("leeds complete, york waiting", "edge york: Call the shop")
	})
}
