package orders

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/order"
	"petiole/test/scenario"
)

func TestOrderEndsAtTheShorterWithin(t *testing.T) {
	const short, long = 10 * time.Minute, time.Hour
	for name, l := range map[string]layout{
		"head office's": {nodes: 1, officeWithin: short, plantNodes: 1, within: long},
		"the site's":    {nodes: 1, officeWithin: long, plantNodes: 1, within: short},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, l, func(w *world) {
				overdue := w.send("press")
				time.Sleep(short / 2)
				due := w.send("press")
				w.says(due, "waiting: at hull")
				time.Sleep(moment)
				w.restartOffline(w.gateways[0]) // it must have stored head office's limit
				time.Sleep(time.Until(overdue.acked.Add(short)))
				w.start("press").gets(moment, due)
				w.Net.Heal()
				w.says(due, "received: by press at gw1")
				w.alarms(w.plant[0], health.OrderUndelivered, "order 1 on")
				w.checkLaw()
			})
		})
	}
}

func TestEntryMustSuitASiteOrAnEdge(t *testing.T) {
	run(t, 1, withPlant, func(w *world) {
		for at, c := range map[*scenario.Machine]struct{ entry, want string }{
			w.office[0]: {`{ to: "cmd.{user}.>", within: "1h" }`, "hull is a site"},
			w.plant[0]:  {`{ from: "orders.hull.{name}", within: "1h" }`, "gw1 is no site"},
		} {
			if err := w.tryApply(at, c.entry); !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%s: got %v, want %q", c.entry, err, c.want)
			}
		}
	})
}

// A cluster imports only buckets. It must say so, and head office must name the order.
func TestClusteredSitePassesNoOrders(t *testing.T) {
	run(t, 1, layout{nodes: 1, officeWithin: time.Minute, plantNodes: 3, within: time.Minute}, func(w *world) {
		j := w.send("press")
		w.says(j, "not delivered: hull refuses orders: a cluster takes no orders")
		w.alarms(w.office[0], health.PlanUnapplied, "a cluster takes no orders from head office")
	})
}

// A site's orders stay until head office removes them, so after a start only its receipts tell it which are open.
func TestStartedSiteReadsEarlierReceipts(t *testing.T) {
	run(t, 1, layout{nodes: 1, officeWithin: time.Hour, plantNodes: 1, within: time.Hour}, func(w *world) {
		plant, j := w.plant[0], w.send("press")
		time.Sleep(moment)
		w.Cut(plant, w.office...)
		w.start("press").gets(moment, j)
		plant.Stop()
		plant.Start()
		if open := w.list(plant, ""); len(open) > 0 {
			t.Errorf("the site has forgotten the receipt of %+v", open)
		}
	})
}

// The receipt arrives while the orders have no leader.
func TestNewLeaderReadsEarlierReceipts(t *testing.T) {
	run(t, 1, layout{nodes: 5, within: time.Hour}, func(w *world) {
		j := w.send("press")
		time.Sleep(moment)
		for _, m := range w.withoutReceipts() {
			m.Kill()
		}
		time.Sleep(time.Minute)
		w.start("press").gets(time.Minute, j)
		if _, receipts := w.leader(w.office, receiptsStream); receipts.State().Msgs != 1 {
			t.Fatal("the receipt has not arrived")
		}
		w.startPrograms()
		w.checkLaw()
	})
}

// A crash loses the hub's latest knowledge of what an edge has fetched.
func TestCancellationAfterACrashNamesTheEdge(t *testing.T) {
	run(t, 1, single, func(w *world) {
		j := w.send("press")
		time.Sleep(time.Second)
		w.cutOff(w.gateways[0].computer)
		w.office[0].PowerCut()
		w.office[0].Start()
		if c := w.cancel(j); !slices.Equal(c.Unconfirmed, []string{"gw1"}) {
			t.Errorf("the cancellation names %v, want gw1", c.Unconfirmed)
		}
	})
}

func TestReplacementAfterACrashListsTheOrders(t *testing.T) {
	run(t, 1, single, func(w *world) {
		gw, old := w.gateways[0], w.gateways[0].computer
		w.send("press")
		time.Sleep(time.Second)
		w.office[0].PowerCut()
		old.PowerCut()
		old.scrapped = true
		w.office[0].Start()
		w.swap(gw)
		if !old.listed[1] {
			t.Error("`edges replace` does not list the order that the old computer has fetched")
		}
	})
}

func TestCrashTakesTheRecordOfAFirstLink(t *testing.T) {
	run(t, 1, single, func(w *world) {
		gw := w.gateways[0]
		scrap := func() *computer {
			gw.PowerCut()
			gw.scrapped = true
			return gw.computer
		}
		scrap()
		w.swap(gw)
		w.Must("publish an order", w.publish(w.office[0], &job{gateway: gw.name, addressee: "press"}))
		time.Sleep(500 * time.Millisecond) // the hub has not saved the link yet
		w.office[0].PowerCut()
		spare := scrap()
		w.office[0].Start()
		w.swap(gw)
		if !spare.listed[1] {
			t.Error("`edges replace` does not list the order that the spare may have fetched")
		}
	})
}

// forge makes gw2 send a receipt for an order of gw1.
func (w *world) forge(j *job, subj string) {
	row := w.list(w.office[0], j.text)[0]
	r := order.Receipt{Number: row.Number, Sent: row.Sent, Outcome: order.OutcomeReceived, At: time.Now(), Addressee: "press", Edge: "gw1", Text: j.text}
	w.Must("store the receipt", streamAt(w.gateways[1].Machine, receiptsStream).Append(context.Background(), r.Message(subj)))
	time.Sleep(time.Minute)
}

func TestAnotherEdgesReceiptClosesNoOrder(t *testing.T) {
	eachHub(t, func(w *world) {
		ownSubject, delivered, cancelled := w.send("press"), w.send("press"), w.send("press")
		w.forge(ownSubject, "orders.gw2.cmd.press.job")
		w.says(ownSubject, "waiting: at gw1")
		for _, j := range []*job{delivered, cancelled} {
			w.forge(j, "orders.gw1.cmd.press.job")
			w.says(j, "not delivered: gw2 says that it was received")
		}
		w.cancel(cancelled)
		w.start("press").gets(moment, ownSubject, delivered)

		// The receipt may be true, from the time of an earlier plan. So the hub keeps it, and names its sender.
		w.says(cancelled, "by press at gw1 through gw2, although it was cancelled")
		w.alarms(w.office[0], health.DeliveryRepeats, "through gw2")
	})
}
