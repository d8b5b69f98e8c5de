package mqtt_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/mqtttest"
)

// jobs publishes n messages on the topic j, and returns their payloads in sorted order.
func jobs(w *world, n int, qos uint8, padding int) (payloads []string) {
	var list []mqtttest.Message
	for i := range n {
		payloads = append(payloads, fmt.Sprintf("%04d%s", i, strings.Repeat("x", padding)))
		list = append(list, mqtttest.Message{Topic: "j", QoS: qos, Payload: payloads[i]})
	}
	w.publish(list...)
	return payloads
}

// takeLater is takeAll after the queue has had the time to find a new member.
func takeLater(c *mqtttest.Client) []string {
	time.Sleep(3 * time.Second)
	return takeAll(c)
}

func withWindow(n uint32) mqtttest.Connect {
	return mqtttest.Connect{Properties: mqtttest.Int(packet.ReceiveMaximum, n)}
}

func TestBacklogReachesCleanMember(t *testing.T) {
	for _, member := range []string{"stuck", "away", "away over a restart"} {
		t.Run(member, func(t *testing.T) {
			inWorld(t, func(w *world) {
				c := w.subscribe(w.dial(lasting("p", mqtttest.Int(packet.ReceiveMaximum, 1)), false), "$share/g/j", 2)
				w.subscribe(w.dial(lasting("plain"), false), "j", 1).Disconnect()
				want := jobs(w, 30, 2, 0)
				if member != "stuck" {
					drop(c)
				}
				if member == "away over a restart" {
					w.node.stop()
					w.node.start()
				}
				worker := w.subscribe(w.dial(withWindow(2), false), "$share/g/j", 2)
				w.equal("what the clean member gets", takeLater(worker), want[1:])
				w.node.stop()
				w.node.start()
				w.equal("what the persistent member gets", takeAll(w.dial(lasting("p"), true)), want[:1])
				w.equal("what another subscription gets", takeAll(w.dial(lasting("plain"), true)), want)
			})
		})
	}
}

func TestBacklogWaitsForTheWindowOfCleanMember(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.dial(lasting("p"), false), "$share/g/j", 1).Disconnect()
		want := jobs(w, 10, 1, 0)
		stuck := w.subscribe(w.dial(withWindow(2), false), "$share/g/j", 1)
		time.Sleep(3 * time.Second)
		c := w.dial(lasting("p"), true)
		w.equal("what the persistent member gets", takeAll(c), want[2:])
		drop(stuck)
		w.equal("what it gets when the other has left", takeAll(c), want[:2])
	})
}

// Both kinds of member take from the backlog at once.
func TestBacklogGivesEachMessageToOneMember(t *testing.T) {
	inWorld(t, func(w *world) {
		c := w.subscribe(w.dial(lasting("p", mqtttest.Int(packet.ReceiveMaximum, 2)), false), "$share/g/j", 1)
		want := jobs(w, 200, 1, 0)
		worker := w.subscribe(w.dial(withWindow(3), false), "$share/g/j", 1)
		time.Sleep(3 * time.Second)
		var got []string
		for more := true; more; {
			more = false
			for _, member := range []*mqtttest.Client{worker, c} {
				if p, ok := member.Poll(moment); ok {
					member.Acknowledge(p.Message)
					got, more = append(got, p.Message.Payload), true
				}
			}
		}
		slices.Sort(got)
		w.equal("the messages of both", got, want)
	})
}

func TestBacklogObeysTheLimitsOfCleanMember(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.dial(asAdmin(lasting("p")), false), "$share/g/#", 1).Disconnect()
		large := strings.Repeat("x", 100)
		expiring := func(seconds uint32) mqtttest.Message {
			return mqtttest.Message{Topic: "t", QoS: 1, Properties: mqtttest.Int(packet.MessageExpiry, seconds)}
		}
		send(w, "denied", large)
		w.publish(expiring(5), expiring(60))
		time.Sleep(10 * time.Second)
		worker := w.subscribe(w.dial(mqtttest.Connect{Properties: mqtttest.Int(packet.MaximumPacketSize, 64)}, false), "$share/g/#", 1)
		w.receives(worker, expiring(50))
		time.Sleep(3 * time.Second)
		w.equal("what has waited for a member that can get it", takeLater(w.subscribe(w.dial(asAdmin(mqtttest.Connect{}), false), "$share/g/#", 1)), []string{"denied", large})
		w.equal("the losses", w.node.takeLosses(), []mqtt.Drop(nil))
	})
}

func TestMessageThatIsTooLargeForSessionGoesToCleanMember(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.dial(lasting("small", mqtttest.Int(packet.MaximumPacketSize, 64)), false), "$share/g/j", 2)
		worker := w.subscriber("$share/g/j", 2)
		for qos := range uint8(3) {
			want := jobs(w, 20, qos, 100)
			w.equal("what the clean member gets", takeAll(worker), want)
		}
		w.equal("the drops", w.node.server.Stats().Dropped[mqtt.DropShared], uint64(0))
	})
}

func TestLastSessionLeavesItsMessagesToCleanMember(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.dial(asAdmin(lasting("p", mqtttest.Int(packet.ReceiveMaximum, 3))), false), "$share/g/+", 1)
		send(w, "denied")
		want := jobs(w, 10, 1, 0)
		worker := w.subscribe(w.dial(withWindow(1), false), "$share/g/+", 1)
		w.dial(asAdmin(mqtttest.Connect{ClientID: "p"}), false)
		w.equal("what the clean member gets", takeLater(worker), want)
		w.equal("the losses of what it may not get", w.node.takeLosses(), []mqtt.Drop{mqtt.DropDiscarded})
	})
}

func TestGrantRevealsNoSharedMessage(t *testing.T) {
	inEachLogin(t, func(w *world, set login, _ bool) {
		set("j.secret", nil)
		w.subscribe(w.dial(asAdmin(lasting("reader")), false), "$share/g/j/#", 1).Disconnect()
		c := w.subscribe(w.dial(asUser(lasting("dev")), false), "$share/g/j/#", 1)
		send(w, "j/secret")
		set("", nil)
		w.receives(c)
		send(w, "j/secret")
		w.equal("the messages after the grant", takeAll(c), []string{"j/secret"})
		c.Disconnect()
		w.node.stop()
		w.node.start()
		w.receives(w.dial(asUser(lasting("dev")), true))
		w.equal("what has waited for the other member", takeAll(w.dial(asAdmin(lasting("reader")), true)), []string{"j/secret"})
	})
}

func TestGrantRevealsNoBacklogToCleanMember(t *testing.T) {
	for _, qos := range []packet.Options{1, 2} {
		inEachLogin(t, func(w *world, set login, _ bool) {
			set("j.secret", nil)
			w.subscribe(w.dial(asAdmin(lasting("reader")), false), "$share/g/j/#", 1).Disconnect()
			c := w.dial(asUser(mqtttest.Connect{}), false)
			send(w, "j/secret", "j/open")
			time.Sleep(time.Second)
			set("", nil)
			w.subscribe(c, "$share/g/j/#", qos)
			w.equal("the messages after the grant", takeLater(c), []string{"j/open"})
			set("j.other", nil)
			w.equal("the messages after another change", takeLater(c), []string(nil))
			reader := w.dial(asAdmin(lasting("reader")), true)
			w.equal("what has waited for the other member", reader.Next().Message.Payload, "j/secret")
			w.dial(asAdmin(mqtttest.Connect{ClientID: "reader"}), false)
			w.equal("the messages after the end of that member", takeLater(c), []string(nil))
		})
	}
}

func TestOwnMessagesPushNoneOut(t *testing.T) {
	inWorld(t, func(w *world) {
		w.node.limits.MaxQueued = 3
		w.node.engine.ServeSessions(w.node.sessionOptions())
		const noLocal = 4
		c := w.subscribe(w.dial(lasting("bridge", mqtttest.Int(packet.ReceiveMaximum, 1)), false), "#", 1|noLocal)
		want := jobs(w, 3, 1, 0)
		c.Next()
		for range 10 {
			c.Publish(mqtttest.Message{Topic: "data", QoS: 1})
		}
		drop(c)
		w.equal("the messages", takeAll(w.dial(lasting("bridge"), true)), want)
		w.equal("the losses", w.node.takeLosses(), []mqtt.Drop(nil))
	})
}

func TestPurgeOfTheQueueIsALoss(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.dial(lasting("p"), false), "j", 1).Disconnect()
		jobs(w, 2, 1, 0)
		p := w.node.broker.Account().NewPublisherFor(&broker.ClientInfo{ID: 1})
		p.Publish("$JS.API.STREAM.PURGE."+api.MQTTQueue, "reply", nil, nil)
		p.Flush()
		time.Sleep(time.Second)
		w.receives(w.dial(lasting("p"), true))
		w.equal("the losses", w.node.takeLosses(), []mqtt.Drop{mqtt.DropDiscarded, mqtt.DropDiscarded})
	})
}

func TestUnacknowledgedDeliveryOfConsumerIsNotQueued(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.dial(lasting("p"), false), "$share/g/inbox", 1).Disconnect()
		c := w.subscribe(w.dial(asAdmin(mqtttest.Connect{}), false), "$share/g/inbox", 1)
		p := w.node.broker.Account().NewPublisher()
		p.Deliver("inbox", "denied", []byte("$JS.ACK.S.C.1.1.1.1.0"), wire.AppendHeader(nil, "Nmqtt-Pub", "1"), []byte("secret"))
		p.Flush()
		w.equal("what the clean member gets", c.Next().Message.Payload, "secret")
		drop(c)
		w.receives(w.dial(lasting("p"), true))
	})
}

// The other end of a link has passed over its own members, and cannot take the message back.
func TestUnacknowledgedMessageFromLeafReachesMemberOrIsALoss(t *testing.T) {
	inWorld(t, func(w *world) {
		first, second := w.subscriber("$share/g/j", 1), w.client()
		leaf := w.node.broker.Account().NewLeaf(broker.LeafOptions{Send: func(*broker.LeafMsg) {}})
		defer leaf.Close()
		publish := func(to *mqtttest.Client) {
			b := leaf.Batch()
			b.Publish(&broker.LeafMsg{Subject: []byte("j"), Header: wire.AppendHeader(nil, "Nmqtt-Pub", "1"), Groups: []string{"$share.g.j"}})
			b.Flush()
			to.Next()
		}
		publish(first)
		w.subscribe(second, "$share/g/j", 1)
		drop(first)
		w.receives(second, mqtttest.Message{Topic: "j", QoS: 1})
		w.equal("the losses while a member is left", w.node.takeLosses(), []mqtt.Drop(nil))
		publish(second)
		drop(second)
		w.equal("the losses", w.node.takeLosses(), []mqtt.Drop{mqtt.DropDiscarded})
	})
}

func request(w *world, subject, body string) {
	p := w.node.broker.Account().NewPublisherFor(&broker.ClientInfo{ID: 1})
	p.Publish("$JS.API."+subject, "reply", nil, []byte(body))
	p.Flush()
	time.Sleep(time.Second)
}

func TestDeletionOfTheQueueIsALoss(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.dial(lasting("p"), false), "j", 1).Disconnect()
		jobs(w, 2, 1, 0)
		request(w, "STREAM.DELETE."+api.MQTTQueue, "")
		w.equal("the losses", w.node.takeLosses(), []mqtt.Drop{mqtt.DropDiscarded, mqtt.DropDiscarded})
	})
}

func TestRefusalBehindALinkIsALoss(t *testing.T) {
	inWorld(t, func(w *world) {
		w.client()
		request(w, "STREAM.CREATE.S", `{"name":"S","subjects":["s"],"max_msgs":1,"discard":"new"}`)
		leaf := w.node.broker.Account().NewLeaf(broker.LeafOptions{Send: func(*broker.LeafMsg) {}})
		defer leaf.Close()
		b := leaf.Batch()
		for _, qos := range []string{"1", "2", "0"} {
			b.Publish(&broker.LeafMsg{Subject: []byte("s"), Header: wire.AppendHeader(nil, "Nmqtt-Pub", qos)})
		}
		b.Flush()
		time.Sleep(time.Second)
		w.equal("the losses", w.node.takeLosses(), []mqtt.Drop{mqtt.DropDiscarded})
	})
}

func TestRepublishedCopyIsNeitherOwnNorRetained(t *testing.T) {
	inWorld(t, func(w *world) {
		c := w.subscribe(w.dial(lasting("c"), false), "#", 1|mqtttest.NoLocal|mqtttest.RetainAsPublished)
		request(w, "STREAM.CREATE.S", `{"name":"S","subjects":["in"],"republish":{"src":"in","dest":"out"}}`)
		takeAll(c)
		c.Publish(mqtttest.Message{Topic: "in", Payload: "1", QoS: 1, Retain: true})
		m := c.Receive()
		w.equal("topic and flag", []any{m.Topic, m.Retain}, []any{"out", false})
	})
}

func TestRepeatAtQoS2ReachesNoSecondMember(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.dial(lasting("away"), false), "$share/g/j", 2).Disconnect()
		clean := w.subscriber("$share/g/j", 2)
		for _, present := range []bool{false, true} {
			c := w.dial(lasting("press"), present)
			c.Send(mqtttest.Message{Topic: "j", Payload: "job", QoS: 2, ID: 1, Dup: present}.Encode(w.v))
			c.Answer(packet.Pubrec, 1)
			drop(c)
		}
		w.equal("the jobs", append(takeLater(clean), takeAll(w.dial(lasting("away"), true))...), []string{"job"})
	})
}

// A member that leaves returns no message that it got at QoS 0 or 2.
func TestLookAtBacklogLeavesIt(t *testing.T) {
	for qos, lent := range map[packet.Options]int{0: 0, 2: 1} {
		inWorld(t, func(w *world) {
			w.subscribe(w.dial(lasting("p"), false), "$share/g/j", 2).Disconnect()
			want := jobs(w, 20, 2, 0)
			c := w.subscriber("$share/g/j", qos)
			time.Sleep(3 * time.Second)
			drop(c)
			w.equal("what the persistent member gets", takeAll(w.dial(lasting("p"), true)), want[lent:])
			w.equal("the losses", len(w.node.takeLosses()), lent)
		})
	}
}

func TestSharedFlightAtQoS2IsALossIfTheGroupGoesOn(t *testing.T) {
	for _, member := range []mqtttest.Connect{{ClientID: "m"}, lasting("m")} {
		for others := range 2 {
			inWorld(t, func(w *world) {
				c := w.subscribe(w.dial(member, false), "$share/g/j", 2)
				jobs(w, 4, 2, 0)
				c.Send(mqtttest.Ack(packet.Pubrec, c.Next().Message.ID, packet.Success))
				if others > 0 {
					w.subscriber("$share/g/j", 2)
				}
				drop(c)
				time.Sleep(2 * time.Hour)
				w.equal("the losses", len(w.node.takeLosses()), 3*others)
			})
		}
	}
}
