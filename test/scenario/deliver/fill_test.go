package deliver

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/mqtttest"
)

const (
	// withStates is withDeliver, and also delivers the stream STATES.
	withStates = withMQTT + `deliver: [{ stream: DATA, subjects: "*.data.>" }, { stream: STATES, subjects: "*.state.>" }]` + "\n"
	states     = "plant/state/"
)

// exportStates lets the edge fill the stream STATES, which the hub does not deliver yet.
func (w *world) exportStates() {
	p := recipe()
	p.Exports[0].Subjects, p.Exports[0].To = []string{"state.>"}, "STATES"
	w.putStream(nats.StreamConfig{Name: "STATES"})
	w.join(p)
}

func TestFirstDeliverFillsMissingRetainedValues(t *testing.T) {
	eachHub(t, func(w *world) {
		w.exportStates()
		w.retain(w.edge, "state/", "a=1 b=2 b=3 cleared=4 cleared= local=5")
		w.dial(w.edge, mqtttest.Connect{}).Publish(mqtttest.Message{Topic: "state/b", Payload: "6", QoS: 1})
		w.retain(w.hub, states, "local=7")
		sub := w.listen(w.hub, "plant.state.>")
		w.up.filter = states + "a"
		session := w.up.subscribe("office")

		w.reload(withStates, w.hubs...)
		time.Sleep(time.Minute)
		w.retains(w.hubs[len(w.hubs)-1], states, "a=1 b=3 local=7")
		w.retain(w.edge, "state/", "a=8")
		w.equal("the subscriber", heard(sub), []int{8})
		session.expect([]int{8})

		// Neither a restart, as in an upgrade, nor a new consumer fills them again.
		w.retain(w.hub, states, "b=")
		for _, m := range w.hubs {
			m.Stop()
			m.Start()
		}
		time.Sleep(3 * time.Minute)
		w.Must("delete the consumer", w.jetStream(w.hub).DeleteConsumer("STATES", api.DeliverConsumer))
		time.Sleep(time.Minute)
		w.retains(w.hub, states, "a=8 local=7")
		w.well()
	})
}

func TestSmallFillEndsWithTheReload(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.exportStates()
		w.retain(w.edge, "state/", "a=1 b=2")
		w.reload(withStates, w.hub)
		if st, _ := w.hub.Node().Engine.Stream(api.MQTTRetained); st == nil || st.State().Msgs != 2 {
			w.T.Error("the reload has returned before the values were retained")
		}
		w.retains(w.hub, states, "a=1 b=2")
	})
}

func TestFillAwaitsCorrectSubjectsAndMQTT(t *testing.T) {
	for name, first := range map[string]string{
		"typo":    strings.Replace(withStates, "*.state.>", "state.>", 1),
		"no MQTT": strings.TrimPrefix(withStates, withMQTT),
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 1, func(w *world) {
				restart := func(settings string) {
					w.hub.Stop()
					w.hub.Configure(settings, "")
					w.hub.Start()
					time.Sleep(3 * time.Minute)
				}
				w.exportStates()
				w.retain(w.edge, "state/", "a=1 b=2 c=3")
				restart(first)
				w.retain(w.edge, "state/", "b= c=4")
				restart(withStates)
				w.retains(w.hub, states, "a=1 c=4")
			})
		})
	}
}

// The values need several steps, between which the delivery clears some of their topics.
func TestFillRevivesNoClearedValue(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		const topics, cleared = 9000, 100
		w.exportStates()
		var values, clears strings.Builder
		for i := range topics {
			fmt.Fprintf(&values, "%04d=1 ", i)
			if i >= topics-cleared {
				fmt.Fprintf(&clears, "%04d= ", i)
			}
		}
		w.retain(w.edge, "state/", values.String())
		w.reload(strings.Replace(withStates, "*.state.>", "state.>", 1), w.hub) // the clears wait behind the mistake
		w.retain(w.edge, "state/", clears.String())
		w.reload(withStates, w.hub)
		time.Sleep(time.Minute)
		if st, _ := w.hub.Node().Engine.Stream(api.MQTTRetained); st.State().Msgs != topics-cleared {
			t.Errorf("the hub retains %d values, want %d", st.State().Msgs, topics-cleared)
		}
		w.well()
	})
}
