package live

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
	"petiole/storage/metadb"
	"petiole/sync/link"
	"petiole/sync/live/absent"
	"petiole/sync/live/retained"
	"petiole/sync/live/traffic"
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
				hub.live.total.MQTTLost = func() { w.losses.Add(1) }
				w.edge.live.total.MQTTLost = hub.live.total.MQTTLost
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

func TestPurgeOfAnUnverifiedValueCrosses(t *testing.T) {
	simulate(t, func(_ *testing.T, r *rig) {
		r.mqtt = true
		r.rights.Store(permit("t.>", ""))
		hub, e := r.single(), r.edge("s1", plan.Live{Up: "t.>"})
		r.dial(hub.broker, packet.V5, mqtttest.Connect{}).Subscribe("t/#", 1) // so the value crosses live
		settle()
		retain(r.dial(e.broker, packet.V5, mqtttest.Connect{}), "t/a=1")
		r.must(must(r.client(e.broker).js("").Stream(ctx, api.MQTTRetained)).Purge(ctx))
		time.Sleep(2 * retained.VerifyAfter)
		r.equal("on the same connection", r.state(hub.broker, "t/#"), "t/a=1")
		r.outage(e, func() {})
		r.equal("on the next one", r.state(hub.broker, "t/#"), "")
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
			time.Sleep(2 * retained.VerifyAfter)
		}
		w.outage(w.edge, func() {})
		time.Sleep(2 * retained.VerifyAfter)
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

// A value crosses on another lane than the live messages, and must not overtake an older one.
func TestLateLiveMessageDoesNotReplaceNewerValue(t *testing.T) {
	for name, fill := range map[string]int{"at the receiver": 0, "in the sender's queue": 60} {
		t.Run(name, func(t *testing.T) {
			bothWays(t, func(w *way) {
				must(w.to.Account().Handle("t.slow", func(*broker.Msg) { time.Sleep(4 * time.Second) }))
				must(w.to.Account().Handle("t.fill", func(*broker.Msg) {}))
				device := w.subscriber("t/a")
				w.sender.Publish(mqtttest.Message{Topic: "t/slow", QoS: 1})
				for range fill {
					w.sender.Publish(mqtttest.Message{Topic: "t/fill", Payload: strings.Repeat("x", 60<<10), QoS: 1})
				}
				retain(w.sender, "t/a=old")
				device.Disconnect()
				settle()
				retain(w.sender, "t/a=new")
				time.Sleep(time.Minute)
				w.has("afterwards", "t/a=new")
			})
		})
	}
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
		w.equal("copies from the retries", heard(device), "")
		w.store.SetMaxRetained(0)
		time.Sleep(2 * time.Minute)
		w.equal("what a subscriber from the meantime has got", heard(device), pair)
		w.has("with room", pair)
	})
}

func TestReplacedMissedMessageIsNoLoss(t *testing.T) {
	bothWays(t, func(w *way) {
		device := w.subscriber("t/#")
		w.outage(w.edge, func() {
			retain(w.sender, "t/a=open", "t/a=close")
			w.sender.Publish(mqtttest.Message{Topic: "t/a", Payload: "idle", Retain: true})
			w.sender.Publish(mqtttest.Message{Topic: "t/b", Payload: "brief", QoS: 1, Retain: true, Properties: mqtttest.Int(packet.MessageExpiry, 1)})
			time.Sleep(3 * time.Second)
		})
		w.equal("the messages", heard(device), "t/a=idle")
		w.equal("losses", w.losses.Load(), 0)
	})
}

// restored lets a hub's stream report the places that it had at a backup.
type restored struct {
	retained.Store
	place atomic.Uint64 // if not 0, the place of t.a
}

func (s *restored) ReadRetained(account string, q mqttsession.RetainedQuery) (mqttsession.RetainedPage, error) {
	page, err := s.Store.ReadRetained(account, q)
	for i, m := range page.Messages {
		if place := s.place.Load(); place != 0 && m.Subject == "t.a" {
			page.Messages[i].Place = place
		}
	}
	return page, err
}

func TestClearingSurvivesRestoreOfHub(t *testing.T) {
	simulate(t, func(_ *testing.T, r *rig) {
		r.mqtt = true
		r.rights.Store(permit("t.>", ""))
		hub := r.single()
		store := &restored{Store: r.engine}
		r.reopen(hub, func(o *HubOptions) { o.Retained = store })
		e := r.edge("s1", plan.Live{Up: "t.>"})
		device, local := r.dial(e.broker, packet.V5, mqtttest.Connect{}), r.dial(hub.broker, packet.V5, mqtttest.Connect{})
		retain(device, "t/a=1", "t/b=1")
		r.equal("at first", r.state(hub.broker, "t/#"), "t/a=1 t/b=1")
		retain(device, "t/a=", "t/b=")
		r.equal("after the clearings", r.state(hub.broker, "t/#"), "")
		r.outage(e, func() {
			retain(local, "t/a=1", "t/b=newer")
			store.place.Store(1)
		})
		r.equal("after the restore", r.state(hub.broker, "t/#"), "t/b=newer")
	})
}

// twoNodes joins two hubs that share a broker.
type twoNodes struct{ other *Hub }

func (twoNodes) Name() string             { return "new" }
func (twoNodes) PeerNames() []string      { return []string{"old"} }
func (twoNodes) SkipEarlier(*broker.Leaf) {}

func (twoNodes) SettleMessages(context.Context) error { return nil }

func (n twoNodes) Call(ctx context.Context, _, _ string, request []byte) ([]byte, error) {
	return n.other.ServeRelay(ctx, request)
}

func TestHubRemembersAbsentEdge(t *testing.T) {
	for _, change := range []string{"restart", "other node"} {
		t.Run(change, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				meta := must(metadb.Open(t.TempDir() + "/meta"))
				defer meta.Close()
				r.mqtt = true
				r.rights.Store(permit("state.>", "cmd.>"))
				hub := r.single()
				replace := func(o HubOptions) {
					hub.link.Close()
					hub.live = NewHub(o)
					r.listen(hub, false)
				}
				var losses atomic.Int64
				o := hub.live.o
				o.Meta, o.MQTTLost = meta, func() { losses.Add(1) }
				replace(o)
				e := r.edge("s1", plan.Live{Up: "state.>"}, plan.Live{Down: "cmd.>"})
				device, operator := r.dial(e.broker, packet.V5, mqtttest.Connect{}), r.dial(hub.broker, packet.V5, mqtttest.Connect{})
				device.Subscribe("cmd/#", 1)
				retain(device, "state/a=1", "state/b=1")
				time.Sleep(3 * absent.SaveEvery)
				retain(operator, "cmd/a=close", "state/a=")
				heard(device)

				r.outage(e, func() {
					retain(operator, "cmd/a=close")
					old := hub.live
					if change == "restart" {
						old.Save()
						old.absent.CounterOf(traffic.Device{Key: e.link.EdgeID()}).End()
					} else {
						o.Meta, o.Nodes = nil, twoNodes{old}
					}
					replace(o)
					operator.Publish(mqtttest.Message{Topic: "cmd/b", QoS: 1})
				})
				r.equal("the repeated command", heard(device), "cmd/a=close")
				r.equal("the hub's values", r.state(hub.broker, "state/#"), "state/b=1")
				time.Sleep(5 * time.Minute)
				r.equal("losses, and drops of the new connection", []any{losses.Load(), hub.live.Links()[0].Dropped}, "[1 1]")
			})
		})
	}
}

func TestMessagesLostOnTheWayCount(t *testing.T) {
	bothWays(t, func(w *way) {
		device := w.subscriber("t/#")
		publish := func() {
			for _, qos := range []uint8{1, 0, 2, 1, 0} {
				w.sender.Publish(mqtttest.Message{Topic: "t/a", QoS: qos})
			}
			settle()
		}
		publish()
		heard(device)
		w.net.SetBlackhole(true)
		publish()
		w.outage(w.edge, func() {})
		w.equal("what has arrived", heard(device), "")
		w.equal("losses", w.losses.Load(), 3)
	})
}
