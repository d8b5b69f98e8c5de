package live

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/mqtttest"
)

func TestMQTTWriteBeforeTheImportArrives(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.mqtt = true
		e, hub, shop := r.importing("jobs.>")
		must(hub.js("").UpdateStream(ctx, jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.done"}}))
		must(shop.js("").CreateStream(ctx, jetstream.StreamConfig{Name: "OWN", Subjects: []string{"jobs.own"}}))
		v5, v3 := r.dial(e.broker, packet.V5, mqtttest.Connect{}), r.dial(e.broker, packet.V311, mqtttest.Connect{})
		r.outage(e, func() {
			e.feeds.Set(&plan.Settings{Imports: []plan.Import{plan.ParseImport("JOBS:jobs.>")}})
			settle()
			r.equal("in the filter", v5.Publish(mqtttest.Message{Topic: "jobs/done", QoS: 1}), packet.UnspecifiedError)
			r.equal("for the edge's own stream", v5.Publish(mqtttest.Message{Topic: "jobs/own", QoS: 1}), packet.Success)
			r.equal("outside the filter", v5.Publish(mqtttest.Message{Topic: "other", QoS: 1}), packet.Success)
			v3.Send(mqtttest.Message{Topic: "jobs/done", QoS: 1, ID: 1}.Encode(packet.V311))
			v3.Send(mqtttest.Message{Topic: "jobs/unstored", QoS: 1, ID: 2}.Encode(packet.V311))
			v3.Quiet(10 * time.Second)
			if err := shop.js("").DeleteStream(ctx, "OWN"); err != nil { // an import waits while a stream has its subjects
				t.Fatal(err)
			}
		})
		r.imports(e, "JOBS:jobs.>")
		v3.Answer(packet.Puback, 1)
		v3.Answer(packet.Puback, 2) // the hub's stream turns out not to have this subject
		r.equal("messages at the hub", hub.stored("JOBS"), 1)
	})
}

func TestMQTTWriteToAWholeStreamThatHasNotArrived(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.mqtt = true
		e, hub, _ := r.importing("jobs.>")
		v5 := r.dial(e.broker, packet.V5, mqtttest.Connect{})
		unknown := func() (list []bool) {
			e.feeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "JOBS"}, {Stream: "OBJ_F"}, {Stream: "KV_B"}}})
			settle()
			for _, st := range e.feeds.Status() {
				list = append(list, st.SubjectsUnknown)
			}
			return list
		}
		r.outage(e, func() {
			r.equal("whose subjects are unknown", unknown(), []bool{true, false, false})

			// This is the state when the line fails between the hub's first answer and the first messages.
			hidden, _ := r.engine.HiddenImport(accounts.Global, "JOBS")
			must(0, hidden.Import().SetConfig(api.ImportConfig("JOBS", "", &api.StreamConfig{Subjects: []string{"jobs.>"}}), false))
			r.equal("whose subjects are unknown after the answer", unknown(), []bool{false, false, false})
			r.equal("on a subject of the stream", v5.Publish(mqtttest.Message{Topic: "jobs/done", QoS: 1}), packet.UnspecifiedError)
			r.equal("on another subject", v5.Publish(mqtttest.Message{Topic: "other", QoS: 1}), packet.Success)
		})
		r.imports(e, "JOBS")
		r.equal("after the arrival", v5.Publish(mqtttest.Message{Topic: "jobs/done", QoS: 1}), packet.Success)
		r.equal("messages at the hub", hub.stored("JOBS"), 1)
	})
}
