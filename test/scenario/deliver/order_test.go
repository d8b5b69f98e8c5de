package deliver

import (
	"fmt"
	"testing"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/simnet"
	"petiole/test/scenario"
)

// persistent resumes the session that has the machine's name. Its window is short.
func (w *world) persistent(m *scenario.Machine) *mqtttest.Client {
	return w.dial(m, mqtttest.Connect{ClientID: m.Name, Resume: true, Properties: mqtttest.Int(packet.SessionExpiry, 3600).AppendInt(packet.ReceiveMaximum, 2)})
}

// sendAt publishes one message for each digit, at that QoS.
func (f *flow) sendAt(levels string) (numbers []int) {
	for _, qos := range levels {
		numbers = append(numbers, f.send(1, "Nmqtt-Pub", string(qos))...)
	}
	return numbers
}

// receives checks what c gets until it hears nothing for a second. So no message may wait for a timeout.
func (w *world) receives(c *mqtttest.Client, want []int) {
	w.T.Helper()
	var got []int
	for p, ok := c.Poll(scenario.Patience); ok; p, ok = c.Poll(time.Second) {
		c.Acknowledge(p.Message)
		got = append(got, number(p.Payload))
	}
	w.equal("the subscriber", got, want)
}

func TestOrderAcrossQoS(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		for _, f := range []*flow{w.up, w.down} {
			var clients []*mqtttest.Client
			for _, m := range f.to {
				clients = append(clients, w.persistent(m), w.dial(m, mqtttest.Connect{}))
			}
			for _, c := range clients {
				c.Subscribe(f.filter, 2)
			}
			w.Cut(w.edge, w.hubs...)
			want := f.sendAt("101001111120210001222201010")
			w.Net.Heal()
			time.Sleep(time.Minute) // the windows stay full for long
			for _, c := range clients {
				w.receives(c, want)
				c.Disconnect()
			}

			want = f.sendAt("011111")
			if f == w.down { // an import keeps QoS 0, which an absent session does not get
				want = want[1:]
			}
			time.Sleep(time.Second)
			back := w.persistent(f.to[0])
			time.Sleep(time.Second)
			want = append(want, f.sendAt("00")...)
			time.Sleep(time.Minute)
			w.receives(back, want)
		}
	})
}

// The queue's messages take a faster way to the client's node than the live ones.
func TestOrderOverASlowRoute(t *testing.T) {
	run(t, 1, 3, func(w *world) {
		w.join(recipe())
		w.persistent(w.hub).Disconnect()
		w.Await("different leaders", func() error {
			if w.leader("DATA") != w.leader("$MQTT_msgs") {
				return nil
			}
			w.stepDown("DATA")
			return fmt.Errorf("one node leads both")
		})
		for _, m := range w.hubs {
			if from := w.leader("DATA"); m != from && m != w.leader("$MQTT_msgs") {
				c := w.persistent(m)
				c.Subscribe(w.up.filter, 1)
				time.Sleep(time.Second)
				w.Net.SetLine(from.Name, m.Name, simnet.Line{Rate: 10_000})
				w.receives(c, w.up.sendAt("0101001"))
			}
		}
	})
}

func TestQoS0OutlastsAMessageThatLeavesTheQueue(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.join(recipe())
		c := w.persistent(w.edge)
		c.Subscribe(w.down.filter, 1)
		w.down.sendAt("1110")
		time.Sleep(time.Second)
		c.Unsubscribe(w.down.filter)
		c.Subscribe(w.down.filter, 1)
		w.receives(c, []int{1, 2})
		w.receives(c, []int{4})
		w.receives(c, w.down.sendAt("010"))
	})
}

func TestExpiredRetainedMessageClearsTheOlderOne(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		for _, f := range []*flow{w.up, w.down} {
			c := w.dial(f.to[0], mqtttest.Connect{})
			c.Subscribe(f.filter, 1)
			for _, retain := range []string{"0", "1"} {
				w.Cut(w.edge, w.hubs...)
				want := f.send(1, "Nmqtt-Retain", "1")
				f.send(1, "Nmqtt-Retain", retain, "Nmqtt-Expiry", "2")
				time.Sleep(5 * time.Second)
				w.Net.Heal()
				w.receives(c, append(want, f.send(1)...))
				late := w.dial(f.to[0], mqtttest.Connect{})
				late.Subscribe(f.filter, 0)
				if _, kept := late.Poll(time.Second); kept != (retain == "0") {
					w.T.Errorf("after an expired message with RETAIN %s, %s has a value: %v", retain, f.filter, kept)
				}
			}
		}
	})
}
