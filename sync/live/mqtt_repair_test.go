package live

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/broker"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/mqtttest"
	"petiole/internal/mqtt/packet"
	"petiole/internal/plan"
	"petiole/sync/link"
)

// way is one direction of a link with the entry t.>.
type way struct {
	*rig
	edge          *edgeNode
	to            *broker.Server
	store         *jetstream.Engine // of the receiver
	sender, local *mqtttest.Client  // at the sender, and at the receiver
	losses        atomic.Int64
}

func bothWays(t *testing.T, test func(w *way)) {
	for _, entry := range []plan.Live{{Up: "t.>"}, {Down: "t.>"}} {
		t.Run(entry.Direction(), func(t *testing.T) {
			simulate(t, func(_ *testing.T, r *rig) {
				r.mqtt = true
				r.rights.Store(permit("t.>", "t.>"))
				hub := r.single()
				w := &way{rig: r, to: hub.broker, store: r.engine}
				w.edge = r.edge("s1", entry)
				from := w.edge.broker
				if !entry.IsUp() {
					from, w.to, w.store = w.to, from, r.engine
				}
				hub.live.total.mqttLost = func() { w.losses.Add(1) }
				w.edge.live.total.mqttLost = hub.live.total.mqttLost
				w.sender, w.local = r.dial(from, packet.V5, mqtttest.Connect{}), r.dial(w.to, packet.V5, mqtttest.Connect{})
				test(w)
			})
		})
	}
}

func (w *way) has(what, pairs string) {
	w.t.Helper()
	w.equal(what, w.state(w.to, "t/#"), pairs)
}

func (w *way) subscriber(filter string) *mqtttest.Client {
	c := w.dial(w.to, packet.V5, mqtttest.Connect{})
	c.Subscribe(filter, 1)
	heard(c)
	return c
}

func TestReceiverKeepsItsChangesAndRegainsItsLosses(t *testing.T) {
	bothWays(t, func(w *way) {
		retain(w.sender, "t/a=1", "t/b=1", "t/c=1")
		w.has("at first", "t/a=1 t/b=1 t/c=1")
		retain(w.local, "t/a=")
		w.outage(w.edge, func() { retain(w.local, "t/b=x") })
		w.outage(w.edge, func() {})
		w.has("after local changes", "t/b=x t/c=1")
		retain(w.sender, "t/a=1", "t/b=2")
		w.has("after new publications", "t/a=1 t/b=2 t/c=1")
		w.must(must(w.client(w.to).js("").Stream(ctx, api.MQTTRetained)).Purge(ctx))
		w.has("after the purge", "")
		w.outage(w.edge, func() {})
		w.has("on the next connection", "t/a=1 t/b=2 t/c=1")
	})
}

func TestClearingCrossesAfterHubRestart(t *testing.T) {
	bothWays(t, func(w *way) {
		retain(w.sender, "t/a=1", "t/b=1")
		w.has("at first", "t/a=1 t/b=1")
		w.outage(w.edge, func() {
			retain(w.sender, "t/a=")
			w.nodes[0].link.Close()
			w.hubOptions = func(o *link.HubOptions) { o.Config.ID = "another start" }
			w.listen(w.nodes[0], false)
		})
		w.has("afterwards", "t/b=1")
	})
}

func TestClearedCommandStaysCleared(t *testing.T) {
	bothWays(t, func(w *way) {
		device := w.subscriber("t/#")
		retain(w.sender, "t/a=close")
		w.equal("the command", heard(device), "t/a=close")
		retain(w.local, "t/a=")
		heard(device)
		if w.to != w.edge.broker { // until the check, an edge cannot tell whether its value has arrived
			time.Sleep(2 * verifyAfter)
		}
		w.outage(w.edge, func() {})
		time.Sleep(2 * verifyAfter)
		w.equal("later", heard(device), "")
	})
}

func TestMissedRetainedMessageArrivesOrCounts(t *testing.T) {
	bothWays(t, func(w *way) {
		device := w.subscriber("t/a")
		w.subscriber("$share/g/t/job")
		retain(w.sender, "t/a=close")
		heard(device)
		w.outage(w.edge, func() { retain(w.sender, "t/a=close", "t/job=1") })
		w.equal("the repeated command", heard(device), "t/a=close")
		w.equal("losses, which only the group has", w.losses.Load(), 1)
		w.outage(w.edge, func() {})
		w.equal("after another outage", heard(device), "")
	})
}

func TestExpiredValueRemovesTheOldOne(t *testing.T) {
	bothWays(t, func(w *way) {
		retain(w.sender, "t/a=old")
		w.has("at first", "t/a=old")
		w.sender.Publish(mqtttest.Message{Topic: "t/a", Payload: "new", QoS: 1, Retain: true, Properties: mqtttest.Int(packet.MessageExpiry, 1)})
		w.has("after the expiry", "")
	})
}

func TestValueFollowsWhenTheReceiverHasRoom(t *testing.T) {
	bothWays(t, func(w *way) {
		w.store.SetMaxRetained(1000)
		pair := "t/a=" + strings.Repeat("x", 2000)
		retain(w.sender, pair)
		w.has("without room", "")
		device := w.subscriber("t/#")
		time.Sleep(time.Minute)
		w.store.SetMaxRetained(0)
		time.Sleep(2 * time.Minute)
		w.equal("copies from the retries", heard(device), "")
		w.has("with room", pair)
	})
}
