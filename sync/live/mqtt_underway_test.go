package live

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"petiole/internal/testkit/mqtttest"
)

func (w *way) dropped() uint64 {
	return w.nodes[0].live.Totals().Dropped + w.edge.live.total.Counters().Dropped
}

// Some messages of the burst have left when the line fails, and the others wait in the queue.
func TestRetainedBurstOnAFailedLineIsNoDrop(t *testing.T) {
	bothWays(t, func(w *way) {
		device := w.subscriber("t/+")
		w.net.SetBlackhole(true)
		const n = 300
		random := rand.NewChaCha8([32]byte{})
		for i := range n {
			payload := make([]byte, 1000)
			random.Read(payload)
			w.sender.Publish(mqtttest.Message{Topic: fmt.Sprint("t/", i), Payload: fmt.Sprintf("%x", payload), QoS: uint8(i % 3 / 2), Retain: true})
		}
		w.sender.Publish(mqtttest.Message{Topic: "t/event", Payload: "lost"})
		time.Sleep(2 * time.Minute) // both ends give up the connection
		w.net.SetBlackhole(false)
		time.Sleep(2 * time.Minute)
		topics := map[string]bool{}
		for range n {
			topics[device.Receive().Topic] = true
		}
		w.equal("values and drops", []any{len(topics), w.dropped()}, []any{n, 1})
	})
}

func TestRetainedMessagesLostOnTheWayFollow(t *testing.T) {
	bothWays(t, func(w *way) {
		device := w.subscriber("t/+")
		w.subscriber("$share/g/t/job/1")
		retain(w.sender, "t/arrived=1", "t/repeat=close")
		heard(device)
		w.net.SetBlackhole(true)
		retain(w.sender, "t/repeat=close", "t/state=stop", "t/state=idle", "t/job/1=go")
		settle()
		w.outage(w.edge, func() {})
		w.equal("what has followed", heard(device), "t/repeat=close t/state=idle")
		w.equal("losses, which only the group has", w.losses.Load(), 1)
		w.equal("drops", w.dropped(), 1)
	})
}

// The message comes after the connection's end, and before the link knows of that.
func TestDroppedRetainedMessageFollows(t *testing.T) {
	bothWays(t, func(w *way) {
		device, l := w.subscriber("t/a"), w.edge.live.Link()
		if w.to == w.edge.broker {
			l = w.nodes[0].live.all()[0]
		}
		publish := func() {
			l.account.Publish("t.a", "", []byte("NATS/1.0\r\nNmqtt-Pub: 1\r\nNmqtt-Retain: 1\r\n\r\n"), []byte("close"))
		}
		retain(w.sender, "t/a=close")
		heard(device)
		l.work.Lock()
		l.s.Cancel(fmt.Errorf("the test ends the connection"))
		publish()
		l.work.Unlock()
		time.Sleep(time.Minute)
		w.equal("the repeat, and the losses", []any{heard(device), w.losses.Load()}, "[t/a=close 0]")
		w.equal("drops", w.dropped(), 0)
	})
}
