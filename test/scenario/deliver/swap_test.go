package deliver

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

// swap lets next join while the old computer is collected.
func (w *world) swap(next *scenario.Machine) {
	token, err := w.hub.Replace("plant")
	w.Must("replace", err)
	w.collect(false)
	w.useToken(next, token)
}

// retain publishes pairs such as "a=1 b=" below a topic, and gives them time to cross the link.
func (w *world) retain(m *scenario.Machine, below, pairs string) {
	c := w.dial(m, mqtttest.Connect{})
	for pair := range strings.FieldsSeq(pairs) {
		name, value, _ := strings.Cut(pair, "=")
		c.Publish(mqtttest.Message{Topic: below + name, Payload: value, QoS: 1, Retain: true})
	}
	c.Disconnect()
	time.Sleep(5 * time.Second)
}

// retains checks the sorted pairs below a topic.
func (w *world) retains(m *scenario.Machine, below, want string) {
	w.T.Helper()
	c := w.dial(m, mqtttest.Connect{})
	defer c.Disconnect()
	c.Subscribe(below+"#", 0)
	var pairs []string
	for p, ok := c.Poll(time.Second); ok; p, ok = c.Poll(time.Second) {
		pairs = append(pairs, strings.TrimPrefix(p.Topic, below)+"="+p.Payload)
	}
	if slices.Sort(pairs); strings.Join(pairs, " ") != want {
		w.T.Errorf("%s retains %v, want %s", m.Name, pairs, want)
	}
}

func TestOldComputerYieldsRetainedTopics(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		w.retain(w.edge, "data/", "cleared=1 moved=1 purged=1 stays=1")
		next, sub := w.Edge(withMQTT, "spare"), w.listen(w.hub, "plant.data.>")
		w.swap(next)
		w.retain(w.edge, "data/", "moved=2")
		w.retain(next, "data/", "cleared= moved=3 purged=4")
		w.Must("purge", w.down.from.PurgeStream("DATA", &nats.StreamPurgeRequest{Subject: "plant.data.purged"}))
		w.retain(w.edge, "data/", "cleared=5 moved=6 moved= purged=7 stays=8")
		w.dial(w.edge, mqtttest.Connect{}).Publish(mqtttest.Message{Topic: "data/moved", Payload: "9", QoS: 1})
		w.equal("the subscriber", heard(sub), []int{2, 0, 3, 4, 8, 9})

		for _, m := range w.hubs {
			m.Stop()
			m.Start()
		}
		time.Sleep(3 * time.Minute)
		w.retain(w.edge, "data/", "cleared=10 moved=11 purged=12 stays=13")
		w.retains(w.hub, "plant/data/", "moved=3 purged=4 stays=13")
		if st, _ := w.leader("DATA").Node().Engine.Stream("DATA"); st.State().Last != 18 {
			w.T.Errorf("the hub has stored %d messages, want 18", st.State().Last)
		}
		w.well()
	})
}

func TestOldComputerYieldsSparkplugNodes(t *testing.T) {
	eachHub(t, func(w *world) {
		w.reload(withMQTT+`deliver: [{ stream: SPARKPLUG, subjects: "spBv1//0.>" }]`, w.hubs...)
		w.join(plan.Plan{Exports: []plan.Export{{Subjects: []string{"spBv1//0.>"}, To: "SPARKPLUG"}}})
		publish := func(m *scenario.Machine, pairs string) {
			c := w.dial(m, mqtttest.Connect{})
			for pair := range strings.FieldsSeq(pairs) {
				name, value, _ := strings.Cut(pair, "=")
				c.Publish(mqtttest.Message{Topic: "spBv1.0/york/" + name, Payload: value, QoS: 1})
			}
			c.Disconnect()
			time.Sleep(5 * time.Second)
		}
		next, host := w.Edge(withMQTT, "spare"), w.listen(w.hub, "spBv1//0.>")
		publish(w.edge, "NBIRTH/moved=1 NBIRTH/stays=2")
		w.swap(next)
		publish(w.edge, "NDATA/moved=3")
		publish(next, "NBIRTH/moved=4 NBIRTH/new=5 NDATA/moved=6")
		publish(w.edge, "NBIRTH/moved=7 DDATA/moved/press=8 NDEATH/moved=9 NDEATH/new=10 NDATA/stays=11")
		w.equal("the host", heard(host), []int{1, 2, 3, 4, 5, 6, 11})
		if st, _ := w.leader("SPARKPLUG").Node().Engine.Stream("SPARKPLUG"); st.State().Last != 11 {
			w.T.Errorf("the hub has stored %d messages, want 11", st.State().Last)
		}
	})
}

func TestNewComputerRestoresRetainedValues(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		w.retain(w.hub, "plant/cmd/", "a=10 b=11 b=12 cleared=13 cleared= local=14 c=15")
		w.down.send(1, "Nmqtt-Retain", "1", "Nmqtt-Expiry", "2")
		w.down.subject = "plant.cmd.b"
		device := w.listen(w.edge, "cmd.b")
		w.down.send(1)
		w.equal("the device", heard(device), []int{2})
		w.Must("move the device", device.Unsubscribe())
		w.retain(w.hub, "other/cmd/", "a=16") // the stream ends outside the import's filter
		next := w.Edge(withMQTT, "spare")
		w.retain(next, "cmd/", "local=17")
		sub := w.listen(next, "cmd.>")
		w.swap(next)
		w.retains(next, "cmd/", "b=12 c=15 local=17")
		w.down.send(1)
		w.equal("the subscriber", heard(sub), []int{12, 15, 3})

		w.retain(next, "cmd/", "c=")
		next.PowerCut()
		next.Start()
		time.Sleep(3 * time.Minute)
		w.retains(next, "cmd/", "b=12 local=17")
		w.edge = next
		w.well()
	})
}

// The values fill several batches, and the operator copies the `mqtt` block after the join.
func TestRestoredValuesWaitForMQTT(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.join(recipe())
		var many strings.Builder
		for i := range 1100 {
			fmt.Fprintf(&many, "%04d=1 ", i)
		}
		w.retain(w.hub, "plant/cmd/", many.String()+"a=1")
		next := w.Edge("", "spare")
		sub := w.listen(next, "cmd.>")
		w.swap(next)
		w.retain(w.hub, "plant/cmd/", "a=2")
		w.equal("the subscriber", heard(sub), []int{2})
		next.Stop()
		next.Configure(withMQTT, "")
		next.Start()
		time.Sleep(3 * time.Minute)
		w.retains(next, "cmd/", many.String()+"a=2")
	})
}
