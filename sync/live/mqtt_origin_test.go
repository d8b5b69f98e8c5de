package live

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/mqtttest"
	"petiole/sync/live/retained"
)

// inBothDirections runs a test on a link with an entry for t.> in each direction. Each end is the sender once.
func inBothDirections(t *testing.T, test func(w *way)) {
	for _, sender := range []string{"edge", "hub"} {
		t.Run(sender, func(t *testing.T) {
			simulate(t, func(_ *testing.T, r *rig) {
				r.mqtt = true
				r.rights.Store(permit("t.>", "t.>"))
				w := &way{rig: r, to: r.single().broker}
				w.edge = r.edge("s1", plan.Live{Down: "t.>"}, plan.Live{Up: "t.>"})
				from := w.edge.broker
				if sender == "hub" {
					from, w.to = w.to, from
				}
				w.sender, w.local = r.dial(from, packet.V5, mqtttest.Connect{}), r.dial(w.to, packet.V5, mqtttest.Connect{})
				test(w)
			})
		})
	}
}

func TestRetainedCopyDoesNotReturn(t *testing.T) {
	inBothDirections(t, func(w *way) {
		for i := range 30 {
			retain(w.sender, "t/"+strconv.Itoa(i)+"=old")
		}
		for i := range 30 {
			time.Sleep(retained.OfferAfter / 10)
			retain(w.sender, "t/"+strconv.Itoa(i)+"=")
		}
		time.Sleep(2 * retained.VerifyAfter)
		w.has("afterwards", "")
	})
}

func TestRetainedCopyDoesNotUndoChangesOfAnOutage(t *testing.T) {
	inBothDirections(t, func(w *way) {
		w.subscriber("t/live")
		retain(w.sender, "t/live=1", "t/a=1", "t/b=1")
		time.Sleep(retained.OfferAfter / 2)
		w.outage(w.edge, func() { retain(w.sender, "t/live=", "t/a=2") })
		w.has("after the first outage", "t/a=2 t/b=1")
		w.outage(w.edge, func() { retain(w.sender, "t/a=3", "t/b=") })
		w.has("after the second", "t/a=3")
	})
}

func TestEitherEndChangesATopicWithTwoEntries(t *testing.T) {
	inBothDirections(t, func(w *way) {
		retain(w.sender, "t/a=1", "t/b=1")
		w.has("at first", "t/a=1 t/b=1")
		retain(w.local, "t/a=2", "t/b=")
		time.Sleep(time.Minute)
		w.outage(w.edge, func() {})
		w.equal("at the hub", w.state(w.nodes[0].broker, "t/#"), "t/a=2")
		w.equal("at the edge", w.state(w.edge.broker, "t/#"), "t/a=2")
	})
}

// The hub accepts the entries one by one, in any order. Many pairs make it likely that an entry down is ahead.
func TestHubSetsNoValueBackWhileItAcceptsEntries(t *testing.T) {
	effort.Long(t) // the race needs two processors
	const pairs = 10
	simulate(t, func(_ *testing.T, r *rig) {
		r.mqtt = true
		r.rights.Store(permit("t.>", "t.>"))
		r.single()
		var entries []plan.Live
		for i := range pairs {
			subject := "t." + strconv.Itoa(i) + ".*"
			entries = append(entries, plan.Live{Up: subject}, plan.Live{Down: subject})
		}
		e := r.edge("s1", entries...)
		device := r.dial(e.broker, packet.V5, mqtttest.Connect{})
		screen := r.dial(e.broker, packet.V5, mqtttest.Connect{})
		screen.Subscribe("t/#", 0)
		for round := range 10 { // each has new topics, because the edge remembers an offer that it has seen
			set := func(value string) {
				for i := range pairs {
					retain(device, fmt.Sprintf("t/%d/%d=%s", i, round, value))
				}
				heard(screen)
			}
			set("old")
			time.Sleep(time.Minute)
			r.outage(e, func() { set("new") })
			time.Sleep(time.Minute)
			r.equal("what has come down", heard(screen), "")
		}
	})
}

func TestSettleRetainedRecordsLiveValues(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.mqtt, r.meta = true, r.database()
		r.rights.Store(permit("t.>", ""))
		r.dial(r.single().broker, packet.V5, mqtttest.Connect{}).Subscribe("t/#", 0)
		e := r.edge("s1", plan.Live{Up: "t.>"})
		retain(r.dial(e.broker, packet.V5, mqtttest.Connect{}), "t/a=1")
		r.must(e.live.SettleRetained(t.Context()))
		var version uint64
		r.must(r.meta.ForEach("live-retained", "up:", func(_ string, crossing []byte) error {
			version, _ = binary.Uvarint(crossing[1:])
			return nil
		}))
		r.equal("whether the version is known", version != 0, true)
		r.outage(e, func() { r.equal("whether it fails without a link", e.live.SettleRetained(t.Context()) != nil, true) })
	})
}

func TestAnswerToARetainedRequestReturns(t *testing.T) {
	for _, live := range []bool{false, true} {
		inBothDirections(t, func(w *way) {
			if live {
				w.subscriber("t/ask")
			}
			w.sender.Subscribe("other/open", 1)
			w.local.Subscribe("other/open", 1)
			w.sender.Publish(mqtttest.Message{Topic: "t/ask", Payload: "x", QoS: 1, Retain: true, Properties: mqtttest.Text(packet.ResponseTopic, "other/open")})
			time.Sleep(3 * retained.OfferAfter)
			w.local.Subscribe("t/ask", 0)
			request := w.local.Receive()
			to, _ := request.Properties.Bytes(packet.ResponseTopic)
			_, more := request.Properties.Bytes(packet.UserProperty)
			w.equal("whether the request has further properties", more, false)
			w.local.Publish(mqtttest.Message{Topic: string(to), Payload: "answer", QoS: 1})
			w.equal("the answer", w.sender.Receive().Payload, "answer")
			w.local.Quiet(2 * retained.VerifyAfter)
		})
	}
}

func TestResponseTopicWithoutAWayBackNeedsTheEdgesRight(t *testing.T) {
	simulate(t, func(_ *testing.T, r *rig) {
		r.mqtt = true
		r.rights.Store(permit("t.>", ""))
		service := r.dial(r.single().broker, packet.V5, mqtttest.Connect{})
		service.Subscribe("t/ask", 0)
		e := r.edge("s1", plan.Live{Up: "t.>"})
		for response, want := range map[string]string{"t/answer": "t/answer", "other/open": ""} {
			e.broker.Account().PublishChecked(&wire.Event{Subject: []byte("t.ask"), Header: wire.AppendHeader(nil, mqttheader.Response, response)})
			got, _ := service.Receive().Properties.Bytes(packet.ResponseTopic)
			r.equal("the Response Topic", string(got), want)
		}
	})
}

func TestMessagesThatCannotCrossAreLosses(t *testing.T) {
	simulate(t, func(_ *testing.T, r *rig) {
		r.mqtt = true
		r.rights.Store(permit("t.>", "t.>"))
		hub := r.single().broker
		e := r.edge("s1", plan.Live{Up: "t.>"})
		member := r.dial(e.broker, packet.V5, mqtttest.Connect{})
		member.Subscribe("$share/g/t/job", 1)
		r.dial(hub, packet.V5, mqtttest.Connect{}).Subscribe("$share/g/t/job", 1)
		settle()
		device := r.dial(e.broker, packet.V5, mqtttest.Connect{})
		device.Publish(mqtttest.Message{Topic: "t/job", QoS: 1})
		member.Disconnect()
		settle()
		r.equal("losses after the member has left", r.mqttLosses.Load(), 1)

		answer := mqtttest.Message{Topic: strings.ReplaceAll(e.live.Link().replyPrefix, ".", "/") + strings.Repeat("A", broker.LinkTagLen) + "/re", QoS: 1}
		r.dial(e.broker, packet.V5, mqtttest.Connect{}).Subscribe("#", 0) // it is not the requester
		r.outage(e, func() { device.Publish(answer) })
		r.equal("losses after an answer", r.mqttLosses.Load(), 2)
	})
}

func TestHubRemovesForgedProperties(t *testing.T) {
	bothWays(t, func(w *way) {
		sent, want := mqtttest.User("Petiole-Edge", "s2", "Status", "ok", " petiole-time", "now"), mqtttest.User("Status", "ok")
		if w.to == w.edge.broker {
			want = sent
		}
		office := w.subscriber("t/#")
		publish := func(topic string) {
			w.sender.Publish(mqtttest.Message{Topic: topic, Payload: "1", QoS: 1, Retain: true, Properties: sent})
		}
		publish("t/live")
		w.equal("a live message", office.Receive().Properties, want)
		w.outage(w.edge, func() { publish("t/missed") })
		w.equal("a missed message", office.Receive().Properties, want)
		w.outage(w.edge, func() {})
		office.Quiet(5 * time.Minute) // both ends take their values for equal
	})
}
