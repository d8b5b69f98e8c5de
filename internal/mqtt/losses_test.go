package mqtt_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
)

func retainMany(c *mqtttest.Client, n int, qos uint8, payload string) {
	for i := range n {
		c.Publish(mqtttest.Message{Topic: "cfg/" + strconv.Itoa(i), Payload: payload, QoS: qos, Retain: true})
	}
}

func TestRetainedCopiesDoNotFillTheQueue(t *testing.T) {
	inWorld(t, func(w *world) {
		w.node.limits.MaxStore = 1 << 20
		w.node.reload()
		w.subscribe(w.dial(lasting("historian"), false), "sale", 1).Disconnect()
		send(w, "sale", "sale")
		retainMany(w.client(), 30, 1, strings.Repeat("x", 10_000))
		var devices []*mqtttest.Client
		for i := range 10 {
			devices = append(devices, w.subscribe(w.dial(lasting(strconv.Itoa(i)), false), "cfg/#", 1))
		}
		for _, c := range slices.Backward(devices) { // the first ones hold the budget meanwhile
			w.equal("the retained messages", len(takeAll(c)), 30)
		}
		w.equal("the sales", len(takeAll(w.dial(lasting("historian"), true))), 2)
		w.equal("the losses", w.node.takeLosses(), []mqtt.Drop(nil))
	})
}

func TestLiveMessageFollowsRetainedCopies(t *testing.T) {
	inWorld(t, func(w *world) {
		publisher := w.client()
		retainMany(publisher, 10, 1, "offline")
		c := w.subscribe(w.dial(lasting("panel", mqtttest.Int(packet.ReceiveMaximum, 2)), false), "cfg/#", 1)
		time.Sleep(time.Second)
		retainMany(publisher, 10, 0, "online")
		time.Sleep(time.Second)
		for i := range 20 {
			w.equal("a message", c.Receive().Payload, []string{"offline", "online"}[i/10])
		}
	})
}

func TestLoweredLimitKeepsStoredSubscription(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.subscribe(w.subscribe(w.dial(lasting("till"), false), "a/#", 1), "b/#", 1), "c/#", 1).Disconnect()
		send(w, "c/1")
		w.node.maxSubs = 2
		w.node.reload()
		c := w.dial(lasting("till"), true)
		w.equal("the result of a repeated SUBSCRIBE", c.Subscribe("c/#", 1), packet.QuotaExceeded)
		w.node.reload()
		w.client().Publish(mqtttest.Message{Topic: "b/1", Payload: "b/1"})
		send(w, "c/2")
		w.equal("the messages", takeAll(c), []string{"b/1", "c/1", "c/2"})
	})
}

func TestAbsentSessionFollowsTheThreshold(t *testing.T) {
	for name, c := range map[string]struct {
		before, after time.Duration
		losses        []mqtt.Drop
	}{
		"raised":  {before: time.Minute, after: 2 * time.Hour},
		"removed": {before: time.Minute},
		"added":   {after: time.Minute, losses: []mqtt.Drop{mqtt.DropDiscarded}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.v, w.node.opts.SessionExpiry = packet.V311, c.before
				w.node.reload()
				till := mqtttest.Connect{ClientID: "till", Resume: true}
				w.subscribe(w.dial(till, false), "a", 1).Disconnect()
				send(w, "a")
				w.node.opts.SessionExpiry = c.after
				w.node.reload()
				time.Sleep(time.Hour)
				w.equal("the messages", len(takeAll(w.dial(till, c.losses == nil))), 1-len(c.losses))
				w.equal("the losses", w.node.takeLosses(), c.losses)
			})
		})
	}
}

func TestCloseOfSlowSubscriberIsALoss(t *testing.T) {
	for _, filter := range []string{"a", "$share/g/a"} {
		inWorld(t, func(w *world) {
			w.node.maxPending = 2 << 20
			w.node.reload()
			w.subscribe(w.dial(mqtttest.Connect{Properties: mqtttest.Int(packet.ReceiveMaximum, 1)}, false), filter, 1)
			c := w.client()
			for range 10 {
				c.Publish(mqtttest.Message{Topic: "a", QoS: 1, Payload: strings.Repeat("x", 512<<10)})
			}
			time.Sleep(time.Second)
			w.equal("the losses", w.node.takeLosses(), slices.Repeat([]mqtt.Drop{mqtt.DropDiscarded}, 5))
		})
	}
}

func TestLoansAreReportedUntilTheyEnd(t *testing.T) {
	inWorld(t, func(w *world) {
		var holders atomic.Int64
		w.node.opts.Lent = func(delta int) { holders.Add(int64(delta)) }
		w.node.reload()
		w.subscribe(w.dial(lasting("away"), false), "$share/g/j", 1).Disconnect()
		for _, end := range []func(*mqtttest.Client){func(c *mqtttest.Client) { takeAll(c); drop(c) }, drop} {
			send(w, "j", "j")
			c := w.subscriber("$share/g/j", 1)
			time.Sleep(3 * time.Second)
			w.equal("the holders", holders.Load(), int64(1))
			end(c)
			w.equal("the holders afterwards", holders.Load(), int64(0))
		}
	})
}

func TestIdentifiersOfManySubscriptions(t *testing.T) {
	inWorld(t, func(w *world) {
		c := w.dial(lasting("many"), false)
		for _, offset := range []uint32{1, 100} { // the second round replaces the subscriptions
			for i := range uint32(40) {
				c.SubscribeAll(mqtttest.Int(packet.SubscriptionID, i+offset), mqtttest.Filter{Filter: "t/" + strconv.Itoa(int(i)) + "/#", Options: 1})
			}
			send(w, "t/7")
			var ids []uint32
			for p := range c.Receive().Properties.All() {
				ids = append(ids, p.Int)
			}
			w.equal("the identifiers", ids, []uint32{7 + offset})
		}
	})
}

func TestFiltersOfASessionAreBounded(t *testing.T) {
	inWorld(t, func(w *world) {
		w.node.limits.MaxStore = 1 << 20
		w.node.reload()
		c := w.dial(lasting("c"), false)
		var filters []mqtttest.Filter
		for i := range 66 {
			filters = append(filters, mqtttest.Filter{Filter: strconv.Itoa(i) + strings.Repeat("x", 4000)})
		}
		w.equal("the last results", c.SubscribeAll(nil, filters...)[64:], []packet.Reason{packet.Success, packet.QuotaExceeded})
		c.Unsubscribe(filters[0].Filter)
		w.subscribe(c, filters[65].Filter, 0)
	})
}

func TestFiltersOfACleanSessionAreBounded(t *testing.T) {
	for padding, fit := range map[int]int{0: 100_000, 3990: 2097} {
		inWorld(t, func(w *world) {
			c := w.dial(mqtttest.Connect{ClientID: "c"}, false)
			var filters []mqtttest.Filter
			for i := range fit + 1 {
				filters = append(filters, mqtttest.Filter{Filter: fmt.Sprintf("t/%08d%s", i, strings.Repeat("x", padding))})
			}
			var results []packet.Reason
			for part := range slices.Chunk(filters, 200) {
				results = append(results, c.SubscribeAll(nil, part...)...)
			}
			w.equal("the first refusal", slices.Index(results, packet.QuotaExceeded), fit)
		})
	}
}

func TestUnsentMessagesAreALossIfTheServerEndsTheSession(t *testing.T) {
	ends := map[string]func(*world, *mqtttest.Client){
		"client": func(_ *world, c *mqtttest.Client) { drop(c) },
		"stop":   func(w *world, _ *mqtttest.Client) { w.node.stop(); w.node.start() },
		"reload": func(w *world, _ *mqtttest.Client) { w.node.more = nil; w.node.reload() },
		"engine": func(w *world, _ *mqtttest.Client) { w.node.check(w.node.engine.Close()); w.node.stop(); w.node.start() },
	}
	for name, end := range ends {
		for _, kind := range []string{"clean", "shared", "resumed"} {
			t.Run(name+" "+kind, func(t *testing.T) {
				inWorld(t, func(w *world) {
					w.node.more = []broker.User{{Name: "u", Password: "p"}}
					w.node.reload()
					connect, filter := asUser(withWindow(1)), "a"
					switch kind {
					case "shared":
						filter = "$share/g/a"
					case "resumed":
						w.dial(asUser(lasting("c")), false).Disconnect()
						connect.ClientID, connect.Resume = "c", true
					}
					c := w.subscribe(w.dial(connect, connect.Resume), filter, 1)
					send(w, "a", "a", "a")
					end(w, c)
					time.Sleep(time.Second)
					want := []mqtt.Drop{mqtt.DropDiscarded, mqtt.DropDiscarded}
					if name == "client" {
						want = nil
					}
					w.equal("the losses", w.node.takeLosses(), want)
				})
			})
		}
	}
}

func TestMessageWithoutTopicCountsOnce(t *testing.T) {
	for _, connect := range []mqtttest.Connect{{}, lasting("c")} {
		for _, filter := range []string{"#", "$share/g/#"} {
			inWorld(t, func(w *world) {
				w.subscribe(w.dial(connect, false), filter, 1)
				w.node.mappings = mapping("a", "site/a")
				w.node.reload()
				w.publish(mqtttest.Message{Topic: "a", QoS: 1}, mqtttest.Message{Topic: "a"})
				time.Sleep(time.Minute)
				w.equal("the drops", w.node.server.Stats().Dropped[mqtt.DropNoTopic], uint64(2))
				w.equal("the losses", w.node.takeLosses(), []mqtt.Drop{mqtt.DropNoTopic})
			})
		}
	}
}

func TestRecurringRefusalIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		lockedOut := func() string { return w.node.server.Stats().LockedOut.ClientID }
		w.node.limits.MaxSessions = 1
		w.node.reload()
		w.dial(lasting("a"), false).Disconnect()
		w.open().Connect(lasting("b"))
		w.equal("the client after one refusal", lockedOut(), "")
		w.open().Connect(lasting("b"))
		w.equal("the client beyond max_sessions", lockedOut(), "b")
		w.open().Connect(asAdmin(lasting("a")))
		w.equal("the client of another user", lockedOut(), "a")
		w.dial(lasting("a"), true)
		w.equal("the client that is still refused", lockedOut(), "b")
		w.node.server.Forget(accounts.Global, "b")
		w.equal("the client after its removal", lockedOut(), "")
	})
}
