package deliver

import (
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

// backlog returns the numbers of n messages that reach the hub at once.
func (w *world) backlog(n int) []int {
	w.Cut(w.edge, w.hubs...)
	defer w.Net.Heal()
	return w.up.send(n)
}

func TestSlowSessionGetsAll(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		slow := w.up.subscribe("slow")
		slow.delay.Store(int64(50 * time.Millisecond))
		slow.expect(w.backlog(500))
		w.well()
	})
}

func TestLargeMessagesWaitForRoom(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.reload(`mqtt { host: 0.0.0.0, port: 1883, max_ack_pending: 2, max_queue_store: 2MB }, deliver: [{ stream: DATA, subjects: "plant.>" }]`, w.hub)
		w.join(recipe())
		w.up.size, w.up.filter = 50_000, "$share/g/plant/data/#"
		slow := w.up.subscribe("slow")
		slow.delay.Store(int64(200 * time.Millisecond))
		slow.expect(w.backlog(100))
		w.well()
	})
}

// The client is at another node than the deliverer.
func TestSlowCleanSessionGetsAll(t *testing.T) {
	run(t, 1, 3, func(w *world) {
		at := w.hubs[0]
		if at == w.leader("DATA") {
			at = w.hubs[1]
		}
		at.Stop()
		at.Configure(withDeliver+"max_pending: 4MB", "")
		at.Start()
		w.join(recipe())
		c := w.dial(at, mqtttest.Connect{})
		c.Subscribe(w.up.filter, 1)
		w.up.size = 50_000
		for _, n := range w.backlog(150) {
			w.equal("the client", []int{number(c.Receive().Payload)}, []int{n})
			time.Sleep(100 * time.Millisecond)
		}
	})
}

func TestStuckOrAbsentSessionStopsNoOther(t *testing.T) {
	for name, patience := range map[string]time.Duration{"stuck": 10 * time.Second, "absent": time.Minute} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 1, func(w *world) {
				w.join(recipe())
				quick, other := w.up.subscribe("quick"), w.up.subscribe(name)
				time.Sleep(2 * time.Minute)
				if other.delay.Store(int64(time.Hour)); name == "absent" {
					other.leave()
				}
				began := time.Now()
				quick.expect(w.up.send(300))
				if took := time.Since(began); took < patience || took > patience+5*time.Second {
					w.T.Errorf("the delivery has taken %v", took)
				}
				w.shows(w.hub, health.MQTTLost, "")
			})
		})
	}
}

func TestAbsentSessionGetsAllWhileNobodyListens(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		office := w.up.subscribe("office")
		office.leave()
		w.listen(w.hub, "_INBOX.>")
		sent := w.up.send(500)
		time.Sleep(5 * time.Minute)
		w.shows(w.leader("DATA"), health.DeliveryPaused, `absent MQTT client "office"`)
		office.resume()
		office.expect(sent)
		w.well()
	})
}

func TestAbandonedSessionStopsNoScreen(t *testing.T) {
	for _, expiry := range []packet.Properties{nil, mqtttest.Int(packet.SessionExpiry, 60)} {
		eachHub(t, func(w *world) {
			w.join(recipe())
			w.up.subscribe("trial").leave()
			w.up.send(500)
			time.Sleep(2 * time.Minute)
			screen := w.dial(w.hubs[len(w.hubs)-1], mqtttest.Connect{ClientID: "screen", Properties: expiry})
			screen.Subscribe("+/data/alarm", 1)
			time.Sleep(30 * time.Second)
			if left := w.up.status().Waiting; left != 0 {
				w.T.Errorf("%d messages stand before the screen's", left)
			}
		})
	}
}

func TestLongPauseNamesTheClient(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.join(recipe())
		slow := w.up.subscribe("snail")
		slow.delay.Store(int64(5 * time.Second))
		local := w.dial(w.hub, mqtttest.Connect{})
		for range 200 {
			local.Publish(mqtttest.Message{Topic: "plant/data/a", QoS: 2})
		}
		last := w.up.send(1)[0]
		time.Sleep(4 * time.Minute)
		w.well()
		w.shows(w.hub, health.DeliveryPaused, `"snail"`)
		slow.delay.Store(0)
		slow.until(last)
		w.well()
	})
}

// After a restart, a backlog waits for the first subscriber, but not for ever.
func TestBacklogAwaitsReturningSubscribers(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		outage := func(absence time.Duration) []int {
			for _, m := range w.hubs {
				m.Stop()
			}
			backlog := w.up.send(5)
			for _, m := range w.hubs {
				m.Start()
			}
			time.Sleep(absence)
			return backlog
		}
		outage(3 * time.Minute)
		backlog := outage(2 * time.Minute)
		w.well()
		w.equal("the late subscriber", heard(w.listen(w.hub, "plant.data.>")), backlog)
	})
}
