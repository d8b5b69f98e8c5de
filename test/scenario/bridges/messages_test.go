package bridges

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

func (w *world) joinEdge(settings string, p plan.Plan) *scenario.Machine {
	edge := w.Edge(settings, "york")
	token, err := w.hub.Invite("york", registry.Rights{Plan: p})
	w.Must("invite", err)
	w.Must("join", edge.Join(token))
	time.Sleep(5 * time.Second)
	return edge
}

// The sales of a NATS till have no QoS, and `deliver` has none either.
func TestStoredSalesSurviveAnOutage(t *testing.T) {
	run(t, 1, ours(bothWays)+`deliver: [{ stream: SALES, subjects: "*.data.>" }]`, func(w *world) {
		w.subscribe(w.cloud, "+/data/#")
		w.cloud.Stop()
		export := plan.Export{Subjects: []string{"data.>"}, To: "SALES", Prefix: "york"}
		js, err := w.Connect(w.joinEdge("", plan.Plan{Exports: []plan.Export{export}}), nats.NoReconnect()).JetStream()
		w.Must("use JetStream", err)
		for _, n := range numbers(1, 30) {
			_, err := js.Publish("data.sale", []byte(n))
			w.Must("sell", err)
		}
		time.Sleep(time.Minute)
		w.cloud.Start()
		w.drained(w.hub)
		w.expect(w.cloud, numbers(1, 30)...)
	})
}

func TestRetainedMessagesCrossOnce(t *testing.T) {
	run(t, 1, ours(), func(w *world) {
		w.send(w.hub, mqtttest.Message{Topic: "york/data/state", Payload: "old state", Retain: true})
		w.send(w.cloud, mqtttest.Message{Topic: "york/cmd/old", Payload: "old command", Retain: true})
		w.subscribe(w.hub, "+/cmd/#")
		w.subscribe(w.cloud, "+/data/#")
		w.reload(ours(bothWays), w.hub)
		w.drained(w.hub)
		w.hub.Stop()
		w.send(w.cloud, mqtttest.Message{Topic: "york/cmd/new", Payload: "new command", Retain: true})
		w.hub.Start()
		w.send(w.hub, mqtttest.Message{Topic: "york/data/door", Payload: "new state", Retain: true})
		for range 3 {
			time.Sleep(time.Minute)
			w.Net.Reset("a", "cloud")
		}
		w.reload(ours(bothWays+", retain: false"), w.hub)
		w.send(w.hub, mqtttest.Message{Topic: "york/data/door", Payload: "not retained", Retain: true})
		w.expect(w.hub, "new command")
		w.expect(w.cloud, "old state", "new state", "not retained")
		late := w.dial(w.cloud, mqtttest.Connect{})
		late.Subscribe("york/data/door", 1)
		if m := late.Receive(); m.Payload != "new state" {
			w.T.Fatalf("the other broker retains %+v", m)
		}
	})
}

func TestBadMessageBlocksNoOthers(t *testing.T) {
	for remedy, bad := range map[string]mqtttest.Message{
		"may not publish":  {Topic: "york/cmd/secret"},
		"max_payload":      {Topic: "york/cmd/large", Payload: strings.Repeat("x", 200_000)},
		"max_control_line": {Topic: "york/cmd/" + strings.Repeat("x", 2000)},
		"never store":      {Topic: "york/cmd/stored", Payload: strings.Repeat("x", 1000)},
	} {
		t.Run(remedy, func(t *testing.T) {
			run(t, 1, ours(bothWays)+"max_payload: 4KB, max_control_line: 1KB", func(w *world) {
				js, err := w.Connect(w.hub).JetStream()
				w.Must("use JetStream", err)
				_, err = js.AddStream(&nats.StreamConfig{Name: "CMD", Subjects: []string{"york.cmd.stored"}, MaxMsgSize: 500})
				w.Must("add a stream", err)
				w.subscribe(w.hub, "+/cmd/open")
				w.drained(w.hub)
				w.hub.Stop()
				w.publish(w.cloud, "york/cmd/open", 1, 2)
				w.send(w.cloud, bad)
				w.publish(w.cloud, "york/cmd/open", 3, 4)
				w.hub.Start()
				w.expect(w.hub, numbers(1, 4)...)
				if c := w.shows(w.hub, health.BridgeDropped, remedy); c.Count != 1 {
					w.T.Fatalf("the alarm is %+v", c)
				}
				if s := w.session(w.cloud, "petiole-hub"); s.Queued+s.InFlight > 0 {
					w.T.Fatalf("the other broker still has %+v", s)
				}
			})
		})
	}
}

// The permissions of the user also apply while the bridge is away, and whatever the port demands of its clients.
func TestUserLimitsTheBridge(t *testing.T) {
	run(t, 1, ours(bothWays), func(w *world) {
		w.subscribe(w.cloud, "+/data/#")
		w.cloud.Stop()
		w.reload(strings.Replace(ours(bothWays), "onward, password: x,", "onward,", 1), w.hub)
		w.publish(w.hub, "york/data/secret", 1, 1)
		w.publish(w.hub, "york/data/sale", 2, 2)
		for _, c := range []mqtttest.Connect{{ClientID: "$bridge/main"}, {ClientID: "x", Username: "onward"}} {
			conn, err := w.hub.Dial(1883)
			w.Must("dial", err)
			if ack := mqtttest.New(w.T, conn, packet.V5).Connect(c); !ack.Reason.Failed() {
				w.T.Fatalf("the hub admits %+v", c)
			}
		}
		w.reload(ours(strings.Replace(bothWays, "onward", "other", 1)), w.hub) // the backlog stays
		w.cloud.Start()
		w.publish(w.hub, "york/data/secret", 3, 3)
		w.drained(w.hub)
		w.expect(w.cloud, "2", "3")
	})
}

func TestReloadRemovesFilters(t *testing.T) {
	const wide = login + `as: other, out: ["a/#", "b/#"], in: ["c/#", "d/#"]`
	run(t, 1, ours(wide), func(w *world) {
		w.subscribe(w.hub, "+/in")
		w.subscribe(w.cloud, "+/out")
		w.drained(w.hub)
		w.Cut(w.hub, w.cloud)
		w.publish(w.hub, "a/out", 1, 50)
		w.publish(w.hub, "b/out", 51, 60)
		w.publish(w.cloud, "c/in", 1, 2)
		w.publish(w.cloud, "d/in", 3, 4)
		w.hub.Kill() // only the store knows the former filters
		w.hub.Configure(ours(login+`as: other, out: "a/out", in: "c/#"`), "")
		w.Net.Heal()
		w.hub.Start()
		w.drained(w.hub)
		w.expectAtLeastOnce(w.cloud, 50, 20)
		w.expect(w.hub, "1", "2")
		time.Sleep(time.Minute)
		here, there := w.session(w.hub, "$bridge/main"), w.session(w.cloud, w.bridge(w.hub).ClientID)
		if here.Subscriptions != 4 || there.Subscriptions != 1 {
			w.T.Fatalf("the sessions are %+v and %+v", here, there)
		}
		if c := w.shows(w.hub, health.BridgeDropped, "has dropped a message"); c.Count != 12 {
			w.T.Fatalf("the alarm is %+v, want 10 messages out and 2 in", c)
		}
	})
}

func TestUndoneEditOfOutLosesNothing(t *testing.T) {
	run(t, 1, ours(bothWays), func(w *world) {
		w.subscribe(w.cloud, "+/data/#")
		w.drained(w.hub)
		w.cloud.Stop()
		w.publish(w.hub, "york/data/sale", 1, 200)
		for _, out := range []string{"+/data/sales", "+/data/sale"} {
			w.reload(ours(strings.Replace(bothWays, "+/data/#", out, 1)), w.hub)
			time.Sleep(time.Minute)
		}
		w.cloud.Start()
		w.drained(w.hub)
		w.expect(w.cloud, numbers(1, 200)...)
		w.well(w.hub)
	})
}

func TestRemovedBridge(t *testing.T) {
	run(t, 1, ours(bothWays), func(w *world) {
		w.drained(w.hub)
		id := w.bridge(w.hub).ClientID
		w.reload(ours(bothWays+", name: renamed"), w.hub)
		time.Sleep(time.Minute)
		if list := w.sessions(w.hub); len(list) != 1 || len(w.sessions(w.cloud)) != 1 || w.session(w.cloud, id).Subscriptions != 1 {
			w.T.Fatalf("after a renaming the sessions are %+v and %+v", list, w.sessions(w.cloud))
		}
		w.reload(ours(), w.hub)
		time.Sleep(time.Minute)
		if here, there := w.sessions(w.hub), w.sessions(w.cloud); len(here)+len(there) > 0 {
			w.T.Fatalf("the sessions %+v and %+v remain", here, there)
		}
		w.well(w.hub)

		w.cloud.Stop()
		w.reload(ours(bothWays), w.hub)
		w.publish(w.hub, "york/data/sale", 1, 7)
		w.hub.Stop()
		w.hub.Configure(ours(), "")
		w.hub.Start()
		time.Sleep(time.Second)
		w.shows(w.hub, health.BridgeDropped, "backlog of 7 messages")
		if list := w.sessions(w.hub); len(list) > 0 {
			w.T.Fatalf("the sessions %+v remain", list)
		}
	})
}

// No file shows this loop: the edge brings in what the hub carries out.
func TestLoopThroughAnEdge(t *testing.T) {
	run(t, 1, ours(login+`as: other, out: "data/#"`)+`deliver: [{ stream: DATA, subjects: "data.>" }]`, func(w *world) {
		export := plan.Export{Subjects: []string{"data.>"}, To: "DATA"}
		edge := w.joinEdge(`mqtt { host: 0.0.0.0, port: 1883, bridges: [{ `+login+`in: "data/#" }] }`, plan.Plan{Exports: []plan.Export{export}})
		w.drained(edge)
		if id := w.bridge(edge).ClientID; id != "petiole-york" {
			w.T.Fatalf("the edge has the client ID %q", id)
		}
		w.subscribe(w.cloud, "data/#")
		w.publish(w.cloud, "data/x", 1, 1)
		time.Sleep(time.Minute)
		w.expect(w.cloud, "1")
		w.shows(w.hub, health.BridgeDropped, "would circle")
	})
}
