package live

import (
	"strings"
	"testing"

	"petiole/internal/broker"
	"petiole/internal/mqtt/mqtttest"
	"petiole/internal/mqtt/packet"
	"petiole/internal/plan"
	"petiole/sync/frame"
)

// session connects a persistent session, and subscribes it.
func (r *rig) session(b *broker.Server, filter string) *mqtttest.Client {
	c := r.dial(b, packet.V311, mqtttest.Connect{ClientID: "sleeper", Resume: true})
	c.Subscribe(filter, 2)
	settle()
	return c
}

func TestAbsentSessionIsNoListenerAcrossLink(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.mqtt = true
		r.rights.Store(permit("out.>", ""))
		hub := r.single()
		e := r.edge("s1", plan.Live{Up: "out.>"})
		listens := func() []bool {
			settle()
			return []bool{e.broker.Account().Listens("out.x", ""), e.broker.Account().HasInterest("out.x")}
		}
		c := r.session(hub.broker, "out/x")
		r.equal("a listener and a responder while connected", listens(), []bool{true, true})
		c.Disconnect()
		r.equal("a listener and a responder while away", listens(), []bool{false, false})
		r.dial(e.broker, packet.V5, mqtttest.Connect{}).Publish(mqtttest.Message{Topic: "out/x", Payload: "kept", QoS: 1})
		settle()
		r.equal("the queued messages", heard(r.dial(hub.broker, packet.V311, mqtttest.Connect{ClientID: "sleeper", Resume: true})), "out/x=kept")
	})
}

func TestSharePrefersConnectedMemberAcrossLink(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.mqtt = true
		hub := r.single()
		r.rights.Store(permit("", "w.>"))
		away, busy := r.edge("s1", plan.Live{Down: "w.>"}), r.edge("s2", plan.Live{Down: "w.>"})
		r.session(hub.broker, "$share/g/w/x").Disconnect()
		r.session(away.broker, "$share/g/w/x").Disconnect()
		worker := r.dial(busy.broker, packet.V5, mqtttest.Connect{})
		worker.Subscribe("$share/g/w/x", 1)
		settle()
		c := r.dial(hub.broker, packet.V5, mqtttest.Connect{})
		for i := range uint8(40) {
			c.Publish(mqtttest.Message{Topic: "w/x", QoS: i % 2})
		}
		r.equal("the messages of the connected member", len(strings.Fields(heard(worker))), 40)
	})
}

func TestOlderPeerLearnsNoStandby(t *testing.T) {
	a := &announcer{pattern: ">"}
	a.change(broker.Interest{Subject: "a", Standby: true}, true)
	a.change(broker.Interest{Subject: "a"}, true)
	a.change(broker.Interest{Subject: "a"}, false)
	if got := a.appendChanges(nil); len(got) != 2 || got[1] != (frame.Interest{Op: frame.InterestAdd, Subject: "a"}) {
		t.Errorf("the changes are %v, want a reset and one plain subscription", got)
	}
}

func TestWillReachesImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.mqtt = true
		e, hub, _ := r.importing("jobs.done")
		r.imports(e, "JOBS")
		before := hub.stored("JOBS")
		connect := mqtttest.Connect{ClientID: "c", Will: &mqtttest.Message{Topic: "jobs/done", QoS: 1}}
		r.dial(e.broker, packet.V5, connect)
		r.dial(e.broker, packet.V5, mqtttest.Connect{ClientID: "c"})
		settle()
		r.equal("new messages in the hub's stream", hub.stored("JOBS")-before, 1)
	})
}
