package summaries

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"petiole/internal/mqtt/mqtttest"
	"petiole/internal/mqtt/packet"
	"petiole/internal/mqtt/topic"
	"petiole/internal/testkit/effort"
)

// sparkplugSample returns the births of a node and its device, the device's data, and the node's death.
func sparkplugSample(t *testing.T) (list []mqtttest.Message) {
	for line := range bytes.Lines(must(os.ReadFile("../../../testdata/sparkplug.jsonl"))) {
		var m struct{ Topic, Hex string }
		if err := json.Unmarshal(line, &m); err != nil {
			t.Fatal(err)
		}
		list = append(list, mqtttest.Message{Topic: m.Topic, Payload: string(must(hex.DecodeString(m.Hex))), QoS: 1})
	}
	return list
}

// The server has no certificates of a NATS client's births, so the definitions come from the rule's state.
func TestPowerCutsChangeNoResultOfSparkplug(t *testing.T) {
	const export = `{subjects: "spBv1//0.>", to: OUT, reduce: "changes read=sparkplug every=5m hold=12m"}`
	sample, n := sparkplugSample(t), effort.Pick(4, *cuts)
	var readings []reading
	for i := range 5 * n {
		m := sample[i%len(sample)]
		readings = append(readings, reading{morning.Add(time.Duration(i) * 70 * time.Second), string(topic.AppendSubject(nil, m.Topic)), m.Payload})
	}
	if calm, cut := results(t, export, readings, 0), results(t, export, readings, n); len(calm) < len(readings) || digest(cut) != digest(calm) {
		t.Errorf("%s after power cuts, %s without", digest(cut), digest(calm))
	}
}

func TestNewRuleFindsEarlierBirths(t *testing.T) {
	sample := sparkplugSample(t)
	run(t, raw, func(p *plant) {
		node := mqtttest.Dial(p.T, must(p.edge.Dial(1883)), packet.V311, mqtttest.Connect{ClientID: "line1"})
		for i, m := range sample {
			if i == 2 {
				p.export(`{subjects: "spBv1//0.>", to: OUT, reduce: "changes read=sparkplug"}`)
			}
			node.Publish(m)
			node.Ping()
			p.advance(time.Minute)
		}
		p.finish(2)
		got := p.stored()
		for i, want := range []string{`"Cooler","value":-18`, `"Batch","value":null`, `"Fan/RPM","value":null`} {
			if len(got) != 3 || !strings.Contains(string(got[i].Data), want) {
				p.T.Fatalf("the hub has %d results, and lacks %s", len(got), want)
			}
		}
	})
}
