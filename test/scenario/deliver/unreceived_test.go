package deliver

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// useSpare replaces the edge's computer by an empty one.
func (w *world) useSpare() {
	w.edge.Stop()
	w.edge = w.Edge(withMQTT, "spare")
	w.down.to = []*scenario.Machine{w.edge}
	w.replaceBy(w.edge)
}

// commandsOf returns a plan that only imports commands. With the prefix "plant" they are for this edge alone.
func commandsOf(prefix string) plan.Plan {
	return plan.Plan{Imports: []plan.Import{{Stream: "CMD", Filter: prefix + ".cmd.>", Deliver: true, Prefix: prefix}}}
}

func TestAlarmNamesTheCommandsWithoutAReceiver(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		w.useSpare()
		w.command(2)
		w.shows(w.edge, health.DeliveryLost, `"plant.cmd.a"`)
		w.shows(w.hub, health.DeliveryLost, "of CMD: 1-2.")

		w.edge.PowerCut()
		w.edge.Start()
		w.down.filter = "cmd/a"
		device := w.down.subscribe("device")
		device.expect(w.down.send(1))
		time.Sleep(time.Minute)
		w.down.subject = "plant.cmd.mistyped"
		w.command(1)
		w.Must("acknowledge what the hub knows so far", w.hub.AckEdges("plant", ""))
		w.shows(w.hub, health.DeliveryLost, "of CMD: 4.")

		w.Must("acknowledge", w.hub.AckEdges("plant", ""))
		w.well()
		w.command(1)
		w.shows(w.hub, health.DeliveryLost, "of CMD: 5.")
	})
}

func TestMessagesThatNeedNoReceiverOrHaveOne(t *testing.T) {
	for name, send := range map[string]func(*world){
		"retained":   func(w *world) { w.retain(w.hub, "plant/cmd/", "a=1 a=") },
		"QoS 0":      func(w *world) { w.down.send(1, "Nmqtt-Pub", "0") },
		"at the hub": func(w *world) { w.up.send(1) },
		"for all":    func(w *world) { w.down.subject = "other.cmd.a"; w.command(1) },
		"subscriber": func(w *world) { w.listen(w.edge, "cmd.a"); w.command(1) },
		"asleep":     func(w *world) { w.down.subscribe("device").leave(); w.command(1) },
		"shared": func(w *world) {
			w.down.filter = "$share/g/cmd/#"
			w.down.subscribe("device").leave()
			w.command(1)
		},
		"consumer": func(w *world) {
			_, err := w.jetStream(w.edge).AddConsumer("CMD", &nats.ConsumerConfig{Durable: "till", AckPolicy: nats.AckExplicitPolicy})
			w.Must("add a consumer", err)
			w.command(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 1, func(w *world) {
				p := recipe()
				if name == "for all" {
					p = commandsOf("other")
				}
				w.join(p)
				send(w)
				time.Sleep(time.Minute)
				w.well()
			})
		})
	}
}
