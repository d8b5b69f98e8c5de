package bridges

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

const withoutCustomers = `url: "mqtt://fake", as: onward, out: { topic: "+/data/#", to: "acme/{1}/{3...}", fields: [total, items.price, tip] }`

func (w *world) sellTo(m int, customer string) {
	w.send(w.hubs[m], mqtttest.Message{Topic: "york/data/sale", Payload: fmt.Sprintf(`{"customer":%q,"total":2.50,"items":[{"price":1,"for":%[1]q}]}`, customer)})
}

const shaped = `acme/york/sale {"total":2.50,"items":[{"price":1}]}`

func (w *world) wantAt(c *cloud, want ...string) {
	w.T.Helper()
	time.Sleep(time.Minute)
	c.mu.Lock()
	defer c.mu.Unlock()
	var got []string
	for _, p := range c.got {
		got = append(got, fmt.Sprintf("%s %s", p.Topic, p.Payload))
	}
	if !slices.Equal(got, want) {
		w.T.Fatalf("the cloud has %q, want %q", got, want)
	}
}

// The backlog is from before the edit.
func TestOnlyTheNamedFieldsLeave(t *testing.T) {
	run(t, 1, ours(toFake), func(w *world) {
		w.sellTo(0, "Ann")
		w.send(w.hub, mqtttest.Message{Topic: "york/data/sale", Payload: `{"customer":"Ann","total":2,55}`}, mqtttest.Message{Topic: "york/data"})
		w.reload(ours(withoutCustomers), w.hub)
		c := &cloud{version: packet.V5}
		w.fakeOf(c.version, c.answer)
		w.wantAt(c, shaped, "acme/york/sale null", "acme/york ")
		w.shows(w.hub, health.BridgeDropped, "has sent null")
		if got := w.bridge(w.hub).UnseenFields; !slices.Equal(got, []string{"tip"}) {
			t.Errorf("the status names the fields %q", got)
		}
	})
}

func TestNodeWithAnOlderFileSendsNoMore(t *testing.T) {
	run(t, 3, ours(), func(w *world) {
		c := &cloud{version: packet.V5}
		w.fakeOf(c.version, c.answer)
		w.reload(ours(withoutCustomers), w.hubs...)
		w.drained(w.hub)
		dials := 0
		for w.bridge(w.hubs[dials]).Standby {
			dials++
		}
		others := slices.Delete(slices.Clone(w.hubs), dials, dials+1)
		w.reload(ours(toFake), others...)
		w.hubs[dials].Stop()
		time.Sleep(time.Minute)
		w.sellTo((dials+1)%3, "Ann")
		time.Sleep(afterAlarm)
		w.wantAt(c)
		w.shows(others[0], health.BridgeFailing, "has run with other `fields`")

		w.reload(ours(withoutCustomers), others...)
		w.wantAt(c, shaped)

		w.hubs[dials].Start()
		w.reload(ours(toFake), w.hubs...)
		time.Sleep(time.Minute)
		w.send(w.hub, mqtttest.Message{Topic: "york/data/sale", Payload: "all"})
		w.wantAt(c, shaped, "york/data/sale all")
	})
}
