package mqtt_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/access/mosquitto"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/mqtttest"
)

func TestSessionQueuesOnlyPublications(t *testing.T) {
	inWorld(t, func(w *world) {
		acc := w.node.broker.Account()
		stored := wire.AppendHeader(nil, "Nmqtt-Pub", "1")
		described := wire.WithHeader(nil, stored, "Nats-Stream", "S", "Nats-Subject", "s", "Nats-Sequence", "1", "Nats-Time-Stamp", "now")
		republished := wire.WithHeader(nil, described, "Nats-Last-Sequence", "0")
		deliver := func(subject string) {
			p := acc.NewPublisher()
			p.Deliver("inbox", subject, []byte("$JS.ACK.S.C.1.1.1.1.0"), stored, []byte("delivery"))
			p.Flush()
		}
		c := w.subscribe(w.subscribe(w.dial(lasting("c"), false), "#", 1), "$share/g/#", 1)
		deliver("denied")
		w.subscribe(w.subscribe(c, "inbox", 1), "$share/g/inbox", 1)
		deliver("s")
		w.receives(c, mqtttest.Message{Topic: "inbox", Payload: "delivery"})
		drop(c)

		w.equal("interest, listeners and responders",
			[]bool{acc.HasInterest("inbox"), acc.Listens("inbox", ""), acc.Listens("inbox", "$share.g.inbox"), acc.Ask("inbox", "reply", nil, nil)}, make([]bool, 4))
		deliver("s")
		acc.Publish("inbox", "", described, []byte("direct get"))
		acc.Publish("inbox", "", wire.WithHeader(nil, described, "Nats-Num-Pending", "1", "Nats-Last-Sequence", "0"), []byte("batch"))
		acc.Publish("copy", "", republished, []byte("republished"))
		w.equal("the queued messages", takeAll(w.dial(lasting("c"), true)), []string{"republished", "republished"}) // for each kind of subscription
	})
}

func TestSharePrefersConnectedMember(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.dial(lasting("away"), false), "$share/g/t", 1).Disconnect()
		clean := w.subscribe(w.dial(mqtttest.Connect{Properties: mqtttest.Int(packet.ReceiveMaximum, 2)}, false), "$share/g/t", 1)
		for qos := range uint8(2) {
			w.publish(numbered(40, qos)...)
			w.equal("the messages of the connected member", len(takeAll(clean)), 40)
		}
		back := w.dial(lasting("away"), true)
		w.publish(numbered(60, 0)...)
		if a, b := len(takeAll(clean)), len(takeAll(back)); a == 0 || b == 0 || a+b != 60 {
			t.Errorf("two connected members get %d and %d of 60 messages", a, b)
		}
	})
}

func TestDeniedSubscriptionPauses(t *testing.T) {
	for name, typo := range map[string]broker.SubjectPermission{"filter": {Allow: []string{"other"}}, "topic": {Deny: []string{"cmd.a"}}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				permit := func(p broker.SubjectPermission) {
					time.Sleep(time.Second)
					w.node.more = []broker.User{{Name: "u", Password: "p", Permissions: &broker.Permissions{Subscribe: p}}}
					w.node.reload()
					time.Sleep(time.Second)
				}
				dial := func(connect mqtttest.Connect, present bool) *mqtttest.Client {
					connect.Username, connect.Password = "u", "p"
					return w.dial(connect, present)
				}
				publish := func(payload string) {
					w.publish(mqtttest.Message{Topic: "cmd/a", Payload: payload}, mqtttest.Message{Topic: "cmd/a", QoS: 1, Payload: payload})
				}
				permit(broker.SubjectPermission{})
				clean := w.subscribe(dial(mqtttest.Connect{}, false), "cmd/#", 1)
				for _, id := range []string{"wakes", "sleeps"} {
					w.subscribe(dial(lasting(id), false), "cmd/#", 1).Disconnect()
				}
				publish("before")
				takeAll(clean)

				permit(typo)
				publish("during")
				wakes := dial(lasting("wakes"), true)
				wakes.Subscribe("cmd/#", 1)
				w.receives(wakes)
				w.receives(clean)

				permit(broker.SubjectPermission{})
				publish("after")
				for _, c := range []*mqtttest.Client{clean, wakes} {
					w.equal("the messages after the repair", takeAll(c), []string{"after", "after"})
				}
				w.equal("the messages of a session that slept", takeAll(dial(lasting("sleeps"), true)), []string{"after", "before"})
				w.equal("the losses", w.node.takeLosses(), []mqtt.Drop{mqtt.DropRevoked})
			})
		})
	}
}

func TestQueueObeysACL(t *testing.T) {
	inWorld(t, func(w *world) {
		permit := func(line string) {
			acl, err := mosquitto.ParseACL([]byte("user admin\ntopic #\n" + line))
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			w.node.logins = &broker.MQTTLogins{ACL: acl}
			w.node.reload()
			time.Sleep(time.Second)
		}
		publish := func(topics ...string) {
			admin := w.dial(asAdmin(mqtttest.Connect{}), false)
			for _, topic := range topics {
				admin.Publish(mqtttest.Message{Topic: topic, Payload: topic, QoS: 1})
			}
			admin.Disconnect()
		}
		wake := func() string {
			c := w.dial(lasting("dev"), true)
			defer c.Disconnect()
			return strings.Join(takeAll(c), " ")
		}
		w.node.limits.MaxQueued = 3
		w.node.engine.ServeSessions(w.node.sessionOptions())
		permit("user guest\ntopic read cmd/dev")
		w.subscribe(w.dial(lasting("dev"), false), "cmd/#", 1).Disconnect()
		publish("cmd/dev", "cmd/a", "cmd/b", "cmd/c", "cmd/d")
		w.equal("the messages after many for others", wake(), "cmd/dev")

		permit("pattern read cmd/%c")
		w.subscribe(w.dial(asAdmin(lasting("all")), false), "cmd/secret", 1).Disconnect() // so that the queue stores it
		publish("cmd/dev", "cmd/a", "cmd/b", "cmd/c", "cmd/secret")
		w.node.stop()
		w.node.logins = nil
		w.node.start()
		publish("cmd/later")
		w.node.stop()
		w.node.start()
		w.equal("the messages after a grant", wake(), "cmd/dev cmd/later")
		w.equal("the losses so far", w.node.takeLosses(), []mqtt.Drop(nil))

		publish("cmd/dev")
		permit("pattern read cmd/typo")
		w.equal("the messages after a typo", wake(), "")
		w.equal("the losses", w.node.takeLosses(), []mqtt.Drop{mqtt.DropRevoked})
	})
}

func TestLosses(t *testing.T) {
	inWorld(t, func(w *world) {
		w.node.limits.MaxQueued, w.node.limits.MaxStore = 3, 1<<20
		w.node.engine.ServeSessions(w.node.sessionOptions())
		admin := w.dial(asAdmin(mqtttest.Connect{}), false)
		publish := func(n int, m mqtttest.Message) {
			for m.QoS = 1; n > 0; n-- {
				admin.Publish(m)
				time.Sleep(time.Second)
			}
		}
		w.subscribe(w.dial(lasting("valve"), false), "cmd", 1).Disconnect()
		w.subscribe(w.dial(lasting("all"), false), "+", 1).Disconnect()
		publish(5, mqtttest.Message{Topic: "denied"})
		publish(5, mqtttest.Message{Topic: "t", Properties: mqtttest.Int(packet.MessageExpiry, 1)})
		publish(1, mqtttest.Message{Topic: "cmd"})
		w.equal("the losses of messages that were denied or have expired", w.node.takeLosses(), []mqtt.Drop(nil))

		publish(5, mqtttest.Message{Topic: "t", Payload: strings.Repeat("x", 400<<10)})
		w.equal("the losses at the limits", w.node.takeLosses(), slices.Repeat([]mqtt.Drop{mqtt.DropQueueFull}, 4))
		w.receives(w.dial(lasting("valve"), true), mqtttest.Message{Topic: "cmd", QoS: 1})

		for _, w.v = range []packet.Version{packet.V5, packet.V311} {
			for qos := range uint8(2) {
				w.client().Publish(mqtttest.Message{Topic: "denied", QoS: qos})
			}
		}
		w.equal("the losses of denied publishers", w.node.takeLosses(), []mqtt.Drop{mqtt.DropDenied})
	})
}

func TestLateWillKeepsNewerState(t *testing.T) {
	inWorld(t, func(w *world) {
		state := func(topic, payload string) mqtttest.Message {
			return mqtttest.Message{Topic: topic, Payload: payload, QoS: 1, Retain: true}
		}
		device := func(id, topic string) *mqtttest.Client {
			connect, will := lasting(id), state(topic, "offline")
			will.Properties = mqtttest.Int(packet.WillDelay, 1) // so that the stop leaves it to the start
			connect.Will = &will
			c := w.dial(connect, false)
			c.Publish(state(topic, "online"))
			return c
		}
		device("old", "back")
		device("other", "gone")
		w.node.stop()
		w.node.holdWills = make(chan struct{})
		w.node.start()
		c := device("new", "back")
		close(w.node.holdWills)
		time.Sleep(5 * time.Second)
		w.receives(w.subscriber("+", 1), state("back", "online"), state("gone", "offline"))

		drop(c)
		time.Sleep(5 * time.Second)
		synctest.Wait()
		w.receives(w.subscriber("back", 1), state("back", "offline"))
	})
}
