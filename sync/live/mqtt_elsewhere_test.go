package live

import (
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/base/subject/transform"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/testkit/mqtttest"
	"petiole/sync/live/retained"
)

func TestMappedReceiverKeepsItsChangesAndRegainsItsLosses(t *testing.T) {
	bothWays(t, func(w *way) {
		o := w.to.Settings().Options
		o.Mappings = []transform.Mapping{{Source: "t.>", Destinations: []transform.Destination{{Subject: "m.>", Weight: 100}}}}
		w.must(w.to.Reload(o))
		w.edge.live.Refresh()
		w.nodes[0].live.all()[0].Refresh()
		retain(w.sender, "t/a=1", "t/b=1", "t/c=1")
		w.equal("at first", w.state(w.to, "#"), "m/a=1 m/b=1 m/c=1")
		retain(w.local, "m/a=", "m/b=x")
		w.edge.live.VerifyRetained(ctx) // mapped topics cross live
		w.outage(w.edge, func() {})
		w.equal("after local changes", w.state(w.to, "#"), "m/b=x m/c=1")
		w.must(must(w.client(w.to).js("").Stream(ctx, api.MQTTRetained)).Purge(ctx))
		w.outage(w.edge, func() {})
		w.equal("after a purge", w.state(w.to, "m/c")+w.state(w.to, "m/a"), "m/c=1")
	})
}

// Another cluster's value is not retained at the hub, so the edge must neither keep it nor take it for the hub's.
func TestValueOfAnotherClusterIsNotRetained(t *testing.T) {
	simulate(t, func(_ *testing.T, r *rig) {
		r.mqtt = true
		r.rights.Store(permit("", "t.>"))
		hub := r.single()
		e := r.edge("s1", plan.Live{Down: "t.>"})
		oven := r.dial(e.broker, packet.V5, mqtttest.Connect{})
		oven.Subscribe("t/#", 1)
		settle()
		retain(r.dial(hub.broker, packet.V5, mqtttest.Connect{}), "t/a=180")
		p := hub.broker.Account().NewPublisher()
		for _, subj := range []string{"t.a", "t.b"} {
			p.RelayGateway(&broker.Forwarded{Subject: []byte(subj), Header: []byte("NATS/1.0\r\n" + mqttheader.Retain + ": 1\r\n\r\n"), Data: []byte("0")})
		}
		p.FlushRead()
		r.equal("live", heard(oven), "t/a=0 t/a=180 t/b=0")
		time.Sleep(2 * retained.VerifyAfter)
		r.outage(e, func() {})
		r.equal("retained", r.state(e.broker, "#"), "t/a=180")
		r.equal("later", heard(oven), "")
	})
}

func TestRenewalReachesOtherEdges(t *testing.T) {
	simulate(t, func(_ *testing.T, r *rig) {
		r.mqtt = true
		r.rights.Store(permit("t.>", "t.>"))
		r.single()
		a, b := r.edge("a", plan.Live{Up: "t.>"}), r.edge("b", plan.Live{Down: "t.>"})
		device := r.dial(a.broker, packet.V5, mqtttest.Connect{})
		for _, seconds := range []uint32{60, 3600} {
			device.Publish(mqtttest.Message{Topic: "t/a", Payload: "1", QoS: 1, Retain: true, Properties: mqtttest.Int(packet.MessageExpiry, seconds)})
			time.Sleep(50 * time.Second)
		}
		r.equal("after the first expiry", r.state(b.broker, "#"), "t/a=1")
	})
}

func TestOtherNodesLearnWhatIsRetained(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.mqtt, r.jetStream = true, true
		r.hub(2)
		sub := must(r.client(r.edge("s1", plan.Live{Down: "s1.>"}).broker).SubscribeSync("s1.>"))
		var watched atomic.Int64
		must(r.nodes[1].broker.Account().WatchRetained("s1.>", func(*broker.Msg) { watched.Add(1) }))
		settle()
		for _, n := range r.nodes {
			p := n.broker.Account().NewPublisher()
			p.RelayGateway(&broker.Forwarded{Subject: []byte("s1.a"), Header: []byte("NATS/1.0\r\n" + mqttheader.Retain + ": 1\r\n\r\n"), Data: []byte("0")})
			p.FlushRead()
			equal(t, "the flag of another cluster's value", must(sub.NextMsg(time.Second)).Header.Get(mqttheader.Retain), "")
		}
		r.nodes[0].live.shareRenewals(broker.GlobalAccount, []string{"s1.b"})
		settle()
		equal(t, "what the watch has seen", watched.Load(), 1)
	})
}
