package orders

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/base/health"
)

// latePlant is a plant that applies its fleet file, and has its gateways, before it joins head office.
var latePlant = layout{nodes: 1, within: time.Hour, plantNodes: 1, officeWithin: time.Hour, joinsLater: true}

// sendAtPlant is like send for a plant's own order.
func (w *world) sendAtPlant(addressee string) *job {
	w.T.Helper()
	j := &job{gateway: "gw1", addressee: addressee}
	w.Must("publish an order at the plant", w.publish(w.plant[0], j))
	return j
}

func TestPlantJoinsAfterItsFleetFile(t *testing.T) {
	run(t, 1, latePlant, func(w *world) {
		w.join(w.plant[0], w.office[0], "hull")
		w.start("press").gets(moment, w.send("press"))
		w.checkLaw()
	})
}

func TestPlantClosesItsOwnOrdersFirst(t *testing.T) {
	run(t, 1, latePlant, func(w *world) {
		office, plant := w.office[0], w.plant[0]
		received, cancelled := w.sendAtPlant("press"), w.sendAtPlant("lathe")
		w.join(plant, office, "hull")
		fromOffice := w.send("press")
		w.alarms(office, health.ImportFailing, "(open: 2, the oldest is order 1): let them be received, or run `hub orders cancel` at the site")

		press := w.start("press")
		press.gets(time.Minute, received)
		_, err := w.tryCancel(plant, w.list(plant, cancelled.text)[0])
		w.Must("cancel at the plant", err)
		press.gets(time.Minute, fromOffice)
		w.start("lathe").gets(time.Minute)
		w.says(fromOffice, "received: by press at gw1")
		if failing := append(w.failing(office), w.failing(plant)...); len(failing) > 0 {
			t.Errorf("the checks fail: %s", messages(failing))
		}
	})
}

// awaitCurrentBelow does what head office advises before an order is sent again.
func (w *world) awaitCurrentBelow() {
	w.T.Helper()
	w.Await("linked and current gateways", func() error {
		report, _ := w.plant[0].Node().Fleet()
		for _, e := range report.Edges {
			if im := e.Import(ordersStream); !e.Online || im == nil || !im.Current {
				return fmt.Errorf("%s has %+v", e.Name, im)
			}
		}
		return nil
	})
}

func TestCancellationReachesThroughASite(t *testing.T) {
	run(t, 1, withPlant, func(w *world) {
		j := w.send("press")
		time.Sleep(moment)
		w.cutOff(w.gateways[0].computer)
		if c := w.cancel(j); !slices.Equal(c.Sites, []string{"hull"}) {
			t.Errorf("the cancellation names the sites %v, want hull", c.Sites)
		}
		time.Sleep(time.Minute)
		w.Net.Heal()
		w.awaitCurrentBelow()
		w.start("press").gets(time.Minute)
		w.checkLaw()
	})
}

// Head office must find a forgotten order that an offline gateway has delivered, or the operator would send it again.
func TestForgottenOrderIsFoundByItsReceipt(t *testing.T) {
	run(t, 1, withPlant, func(w *world) {
		office := w.office[0]
		restore := w.backUp(office)
		forgotten := w.send("press")
		restore()
		w.cutOff(w.gateways[0].computer)
		w.alarms(office, health.ImportHeld, heldCopy)
		w.accept(office)
		w.alarms(office, health.ImportLost, "shows each edge as in step and current")
		w.start("press").gets(moment, forgotten)
		w.Net.Heal()
		w.awaitCurrentBelow()
		w.says(forgotten, "received: by press at gw1")
	})
}

func TestStreamWithOpenOrdersIsNotDeleted(t *testing.T) {
	eachHub(t, func(w *world) {
		deleteAnswers := func(want string) {
			w.T.Helper()
			for _, node := range w.office {
				answer, err := w.request(node, "$JS.API.STREAM.DELETE."+ordersStream, "")
				w.Must("request the deletion", err)
				if !strings.Contains(string(answer.Data), want) {
					w.T.Fatalf("%s answers %s, want %s", node.Name, answer.Data, want)
				}
				if streamAt(node, ordersStream) == nil {
					return
				}
			}
		}
		j := w.send("press")
		deleteAnswers("the stream has open orders (1), which the edges would still deliver")
		w.says(j, "waiting")
		w.cancel(j)
		deleteAnswers(`"success":true`)
	})
}

func TestHeadOfficeEndsTheAlarmOfItsSite(t *testing.T) {
	run(t, 1, withPlant, func(w *world) {
		j := &job{gateway: mistyped, addressee: "press"}
		w.Must("publish an order", w.publish(w.office[0], j))
		w.alarms(w.office[0], health.OrderUndelivered, "order 1 on")
		w.says(j, "not delivered: no edge takes this subject, says hull")
		w.cancel(j)
		w.Await("the end of the alarm", func() error {
			if failing := append(w.failing(w.office[0]), w.failing(w.plant[0])...); len(failing) > 0 {
				return fmt.Errorf("the checks fail: %s", messages(failing))
			}
			return nil
		})
	})
}
