package bridges

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

// office is the subscriber at a fake broker. It takes no heartbeats.
type office struct {
	cloud
	away    atomic.Bool
	offered atomic.Int32 // the messages that the broker has got
}

func (o *office) answer(p *packet.Packet) []byte {
	if p.Type != packet.Publish {
		return nil
	}
	o.offered.Add(1)
	if o.away.Load() || strings.HasSuffix(string(p.Topic), "/beat") {
		return packet.AppendAck(nil, packet.V5, packet.Puback, p.ID, packet.NoMatchingSubscribers, nil)
	}
	return o.cloud.answer(p)
}

func withOffice(t *testing.T, nodes int, script func(*world, *office)) {
	run(t, nodes, ours(), func(w *world) {
		o := &office{version: packet.V5}
		w.fakeOf(packet.V5, o.answer)
		w.reload(ours(toFake), w.hubs...)
		w.drained(w.hub)
		script(w, o)
	})
}

func (w *world) restartAll() {
	for _, m := range w.hubs {
		m.Stop()
		m.Start()
		time.Sleep(time.Minute)
	}
}

func (w *world) ackAll() {
	for _, m := range w.hubs {
		w.Must("ack", m.Ack(health.BridgeFailing))
	}
	time.Sleep(10 * time.Second)
}

func TestSalesWaitForTheSubscriber(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		withOffice(t, nodes, func(w *world, o *office) {
			w.publish(w.hub, "york/data/sale", 1, 1)
			w.has(&o.cloud, 5*time.Second, 1, 1)
			o.away.Store(true)
			w.restartAll()
			w.publish(w.hub, "york/data/beat", 0, 0)
			w.publish(w.hub, "york/data/sale", 2, 200)
			time.Sleep(afterAlarm)
			for _, m := range w.hubs {
				if w.shows(m, health.BridgeFailing, "no longer has a subscriber"); len(w.alarms(m)) > 1 {
					t.Errorf("%s has %+v", m.Name, w.alarms(m))
				}
			}
			before := o.offered.Load()
			time.Sleep(time.Minute)
			if n := o.offered.Load() - before; n > 60 {
				t.Errorf("the bridge repeats %d messages a minute", n)
			}
			o.away.Store(false)
			time.Sleep(time.Minute)
			if got, repeats := o.payloads(); !slices.Equal(got, numbers(1, 200)) || repeats > 0 {
				t.Errorf("the office has %v, with %d repeats", got, repeats)
			}
		})
	}
}

func TestAckEndsTheWaitForGood(t *testing.T) {
	withOffice(t, 3, func(w *world, o *office) {
		w.publish(w.hub, "york/data/sale", 1, 1)
		w.has(&o.cloud, 5*time.Second, 1, 1)
		o.away.Store(true)
		w.publish(w.hub, "york/data/sale", 2, 5)
		time.Sleep(10 * time.Second)
		w.ackAll()
		w.drained(w.hub)
		w.restartAll()
		w.publish(w.hub, "york/data/sale", 6, 9)
		time.Sleep(10 * time.Second)
		w.drained(w.hub)
		w.well(w.hubs...)
	})
}

func TestRuleEngineGetsEachSaleOnce(t *testing.T) {
	withOffice(t, 1, func(w *world, o *office) {
		o.away.Store(true)
		w.publish(w.hub, "york/data/sale", 1, 50)
		time.Sleep(time.Minute)
		w.shows(w.hub, health.BridgeFailing, "if a rule takes them")
		w.ackAll()
		w.restartAll()
		time.Sleep(2 * time.Hour)
		w.publish(w.hub, "york/data/sale", 51, 100)
		time.Sleep(time.Minute)
		if w.well(w.hub); o.offered.Load() != 100 {
			t.Errorf("the broker has got %d messages for 100", o.offered.Load())
		}
	})
}

func TestTopicThatNobodyTakesHoldsUpNothing(t *testing.T) {
	withOffice(t, 1, func(w *world, o *office) {
		for n := 1; n <= 10; n++ {
			w.publish(w.hub, "york/data/sale", n, n)
			w.has(&o.cloud, time.Second, 1, n)
			w.publish(w.hub, "york/data/beat", 1, 30)
		}
		w.drained(w.hub)
		w.shows(w.hub, health.BridgeFailing, `such as on "york/data/beat"`)
		w.ackAll()
		w.well(w.hub)

		o.away.Store(true) // that acknowledgement has not ended the wait for the others
		w.publish(w.hub, "york/data/sale", 11, 11)
		time.Sleep(time.Minute)
		o.away.Store(false)
		w.has(&o.cloud, 10*time.Second, 1, 11)
	})
}

func TestRetainedMessageCountsAsTaken(t *testing.T) {
	withOffice(t, 1, func(w *world, o *office) {
		w.publish(w.hub, "york/data/sale", 1, 1)
		w.has(&o.cloud, 5*time.Second, 1, 1)
		o.away.Store(true)
		w.send(w.hub, mqtttest.Message{Topic: "york/data/state", Payload: "open", Retain: true})
		w.drained(w.hub)
		w.well(w.hub)
	})
}
