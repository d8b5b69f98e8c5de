package mqtt_test

import (
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
)

func TestPersistentShareWithholds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, mqtt.Options{})
		member := mqtttest.Dial(t, n.pipe(), packet.V5, mqtttest.Connect{ClientID: "member", Properties: mqtttest.Int(packet.SessionExpiry, 600)})
		member.Subscribe("$share/g/#", 1)
		admin := mqtttest.Dial(t, n.pipe(), packet.V5, mqtttest.Connect{Username: "admin", Password: "admin"})
		for qos := range uint8(2) {
			for _, topic := range []string{"$own/x", "denied", "plain"} {
				admin.Publish(mqtttest.Message{Topic: topic, QoS: qos})
			}
			if m := member.Receive(); m.Topic != "plain" {
				t.Errorf("QoS %d: the member got %q", qos, m.Topic)
			}
			member.Quiet(time.Second)
		}
		if got := n.server.Stats().Dropped[mqtt.DropShared]; got != 0 {
			t.Errorf("%d drops are counted for messages that were never permitted", got)
		}
	})
}

func asAdmin(connect mqtttest.Connect) mqtttest.Connect {
	connect.Username, connect.Password = "admin", "admin"
	return connect
}

// takeAll acknowledges the messages that c gets, and returns their payloads in sorted order.
func takeAll(c *mqtttest.Client) (payloads []string) {
	for p, ok := c.Poll(moment); ok; p, ok = c.Poll(moment) {
		c.Acknowledge(p.Message)
		payloads = append(payloads, p.Message.Payload)
	}
	slices.Sort(payloads)
	return payloads
}

func TestSharedMessageGoesToMemberThatCanGetIt(t *testing.T) {
	for name, unfit := range map[string]mqtttest.Connect{
		"permissions": lasting("unfit"),
		"packet size": asAdmin(lasting("unfit", mqtttest.Int(packet.MaximumPacketSize, 64))),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				publish := func(qos uint8) (payloads []string) {
					c := w.dial(asAdmin(mqtttest.Connect{}), false)
					for i := range 8 {
						payloads = append(payloads, strings.Repeat(strconv.Itoa(i), 100))
						c.Publish(mqtttest.Message{Topic: "denied", QoS: qos, Payload: payloads[i]})
					}
					return payloads
				}
				low := w.subscribe(w.dial(unfit, false), "$share/g/#", 2)
				fit := w.subscribe(w.dial(asAdmin(lasting("fit")), false), "$share/g/#", 2)
				for qos := range uint8(3) {
					want := publish(qos)
					w.equal("what the fit member gets", takeAll(fit), want)
				}

				// The messages wait, also through a restart, and let later ones pass.
				drop(fit)
				want := publish(2)
				w.publish(mqtttest.Message{Topic: "t", QoS: 1, Payload: "small"})
				w.equal("what the other member gets", takeAll(low), []string{"small"})
				w.node.stop()
				w.node.start()
				w.receives(w.dial(unfit, true))
				w.equal("what has waited", takeAll(w.dial(asAdmin(lasting("fit")), true)), want)
			})
		})
	}
}

func TestMemberWithoutPermissionLeavesItsTurn(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe(w.dial(lasting("unfit"), false), "$share/g/#", 1)
		fit := w.subscribe(w.dial(asAdmin(mqtttest.Connect{}), false), "$share/g/#", 1)
		admin := w.dial(asAdmin(mqtttest.Connect{}), false)
		for qos := range uint8(3) {
			for range 20 {
				admin.Publish(mqtttest.Message{Topic: "denied", QoS: qos})
			}
			w.equal("the messages of the clean member", len(takeAll(fit)), 20)
		}
	})
}

func TestMemberWithDeniedFilterGetsNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		allow := func(subject string) {
			w.node.more = []broker.User{{Name: "u", Password: "p", Permissions: &broker.Permissions{Subscribe: broker.SubjectPermission{Allow: []string{subject}}}}}
			w.node.reload()
		}
		allow(">")
		connect := lasting("denied")
		connect.Username, connect.Password = "u", "p"
		denied := w.subscribe(w.dial(connect, false), "$share/g/t/+", 1)
		fit := w.subscribe(w.dial(asAdmin(lasting("fit")), false), "$share/g/t/+", 1)
		allow("t.a")
		w.receives(denied)
		for qos := range uint8(2) {
			w.publish(slices.Repeat([]mqtttest.Message{{Topic: "t/a", QoS: qos}}, 8)...)
			w.equal("the messages of the other member", len(takeAll(fit)), 8)
			w.receives(denied)
		}
	})
}

func TestReloadOffersDeclinedMessagesAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		deny := func(subject string) {
			w.node.more = []broker.User{{Name: "u", Password: "p", Permissions: &broker.Permissions{Subscribe: broker.SubjectPermission{Deny: []string{subject}}}}}
			w.node.check(w.node.broker.Reload(w.node.options()))
		}
		deny("other")
		connect, m := lasting("c"), mqtttest.Message{Topic: "t", QoS: 1}
		connect.Username, connect.Password = "u", "p"
		w.subscribe(w.dial(connect, false), "$share/g/#", 1).Disconnect()
		w.publish(m)
		deny("t")
		c := w.dial(connect, true)
		w.receives(c)
		w.publish(mqtttest.Message{Topic: "t", QoS: 1, Payload: "never permitted"})
		deny("other")
		w.receives(c, m)
	})
}

func TestEndOfSessionPassesSharedMessagesOn(t *testing.T) {
	member := func(id string, persistent bool) mqtttest.Connect {
		window := mqtttest.Int(packet.ReceiveMaximum, 2)
		if persistent {
			return lasting(id, window)
		}
		return mqtttest.Connect{ClientID: id, Properties: window}
	}
	for _, persistent := range [][2]bool{{true, true}, {false, false}, {false, true}} {
		inWorld(t, func(w *world) {
			plain := []*mqtttest.Client{w.subscriber("t", 2), w.subscribe(w.dial(lasting("plain"), false), "t", 2)}
			w.subscribe(w.dial(member("first", persistent[0]), false), "$share/g/t", 2)
			list := numbered(3, 1)
			list[0].Properties = mqtttest.Text(packet.ResponseTopic, "re/1")
			list[1].QoS, list[2].QoS = 2, 2 // one is in flight, and one waits for the window
			w.publish(list...)
			for _, c := range plain {
				w.receives(c, list...)
			}
			other := w.subscribe(w.dial(member("other", persistent[1]), false), "$share/g/t", 2)
			want := []mqtttest.Message{list[0], list[2]}
			if persistent[0] { // the group has the waiting message
				w.receives(other, list[2])
				want = want[:1]
			}
			w.dial(mqtttest.Connect{ClientID: "first"}, false)
			w.receives(other, want...)
			for _, c := range plain {
				w.receives(c)
			}
		})
	}
}

func TestOversizedSharedMessageIsLostOnlyIfNoMemberFits(t *testing.T) {
	inWorld(t, func(w *world) {
		window := mqtttest.Int(packet.ReceiveMaximum, 1)
		member := func(id string, props packet.Properties) *mqtttest.Client {
			return w.subscribe(w.dial(mqtttest.Connect{ClientID: id, Properties: props}, false), "$share/g/t", 1)
		}
		drops := func() uint64 { return w.node.server.Stats().Dropped[mqtt.DropTooLarge] }
		large := mqtttest.Message{Topic: "t", QoS: 1, Payload: strings.Repeat("x", 100)}

		member("small", slices.Concat(window, mqtttest.Int(packet.MaximumPacketSize, 64)))
		w.publish(large, mqtttest.Message{Topic: "t", QoS: 1}) // the second message fills the window
		w.equal("the drops without another member", drops(), uint64(1))

		other := member("other", window)
		w.publish(slices.Repeat([]mqtttest.Message{large}, 20)...)
		w.equal("the messages of the other member", len(takeAll(other)), 20)
		w.equal("the drops", drops(), uint64(1))
	})
}

func TestBurstAtQoS0WaitsForPersistentMember(t *testing.T) {
	inWorld(t, func(w *world) {
		const burst = 100
		w.node.maxPending = 3 << 20
		w.node.reload()
		member := w.subscribe(mqtttest.Dial(w.T, slowReader{w.node.pipe()}, w.v, lasting("m")), "$share/g/j", 0)
		jobs(w, burst, 0, 100<<10)
		w.equal("the messages", len(takeAll(member)), burst)
	})
}

// slowReader pauses before each read.
type slowReader struct{ net.Conn }

func (r slowReader) Read(b []byte) (int, error) {
	time.Sleep(100 * time.Microsecond)
	return r.Conn.Read(b[:min(len(b), 32<<10)])
}
