package summaries

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/topic"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/mqtttest"
	"petiole/node/ops/dryrun"
	"petiole/storage"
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

// The backup has the births twice: in the rule's state, and as certificates.
func TestRestoredRuleWaitsForNewBirths(t *testing.T) {
	sample := sparkplugSample(t)
	for _, rule := range []string{"changes", "changes every=1h"} {
		run(t, `{subjects: "spBv1//0.>", to: OUT, reduce: "`+rule+` read=sparkplug"}`, func(p *plant) {
			send := func(list ...mqtttest.Message) (decoded bool) {
				node := mqtttest.Dial(p.T, must(p.edge.Dial(1883)), packet.V311, mqtttest.Connect{ClientID: "bridge"})
				for _, m := range list {
					node.Publish(m)
				}
				node.Ping()
				node.Disconnect()
				p.advance(time.Minute)
				time.Sleep(2 * time.Minute)
				return slices.ContainsFunc(p.stored(), func(m storage.Message) bool { return bytes.Contains(m.Data, []byte(`"value":-18`)) })
			}
			send(sample[:2]...)
			backup := must(p.edge.Backup())
			restore := func() {
				p.edge.PowerCut()
				p.edge.Restore(backup)
				p.start()
			}
			restore()
			decoded := send(sample[2])
			if l, _ := p.ledger(plan.RawRow("OUT")); decoded || l.Readings.Unreadable.Msgs != 1 {
				p.T.Errorf("%s: the rule has used the backup's aliases: %+v", rule, l.Readings)
			}
			restore()
			if send(sample[:2]...); !send(sample[2]) {
				p.T.Errorf("%s: the rule has dropped the new births", rule)
			}
		})
	}
}

func TestNodeThatNeverReturnsAfterACrashDies(t *testing.T) {
	sample := sparkplugSample(t)
	run(t, `{subjects: "spBv1//0.>", to: OUT, reduce: "changes read=sparkplug"}`, func(p *plant) {
		node := mqtttest.Dial(p.T, must(p.edge.Dial(1883)), packet.V311, mqtttest.Connect{ClientID: "line1", Will: &sample[3]})
		node.Publish(sample[0])
		node.Ping()
		time.Sleep(time.Second)
		p.edge.PowerCut()
		p.start()
		time.Sleep(2 * time.Minute)
		if got := p.stored(); len(got) != 2 || !bytes.Contains(got[1].Data, []byte(`"Batch","value":null`)) {
			p.T.Fatalf("the hub has %d results, and no death", len(got))
		}
	})
}

// The node's seq skips 2, which the device "other" has used, and then 4, which is lost.
func TestHoleInSeqCountsIfTheRuleGetsTheWholeNode(t *testing.T) {
	const (
		rule  = "changes read=sparkplug"
		group = "spBv1//0.g."
		other = group + "*.n.other"
	)
	for _, c := range []struct {
		export  string
		streams map[string][]string
		holes   uint64
	}{
		{export: `subjects: "spBv1//0.>"`, holes: 1},
		{export: `subjects: "spBv1//0.>", except: "` + other + `"`, streams: map[string][]string{"REST": {other}}},
		{export: `subjects: "spBv1//0.g.>"`, streams: map[string][]string{"ALL": {"spBv1//0.>"}}, holes: 1},
		{export: `subjects: "spBv1//0.g.*.n"`, streams: map[string][]string{"ALL": {"spBv1//0.>"}}},
		{export: `stream: APP`, streams: map[string][]string{"APP": {group + ">"}}, holes: 1},
		{export: `stream: APP`, streams: map[string][]string{"APP": {group + "*.n"}, "REST": {other}}},
	} {
		run(t, raw, func(p *plant) {
			for name, subjects := range c.streams {
				p.addStream(nats.StreamConfig{Name: name, Subjects: subjects})
			}
			p.export(`{` + c.export + `, to: OUT, reduce: "` + rule + `"}`)
			for seq, name := range []string{"NBIRTH.n", "NDATA.n", "DBIRTH.n.other", "NDATA.n", "", "NDATA.n"} {
				if name != "" {
					p.publishOn(group+name, string([]byte{0x18, byte(seq)}))
				}
			}
			if got := p.await(counts{reduced: 4 + c.holes}).Readings.Unreadable.Msgs; got != c.holes {
				p.T.Errorf("%+v: %d holes", c, got)
			}
			if c.streams["APP"] == nil {
				return
			}
			var tried dryrun.Report
			p.Must("try the rule", p.edge.Do(dryrun.Command, dryrun.Request{Rule: rule, Stream: "APP"}, &tried))
			if tried.Ledger.Unreadable != c.holes {
				p.T.Errorf("%+v: a try finds %d holes", c, tried.Ledger.Unreadable)
			}
		})
	}
}

// No message follows the death, and the rule has no window that would wake it.
func TestDeathWithAnotherBdSeqOutlastsAPowerCut(t *testing.T) {
	const death = "\x12\x0b\x0a\x05bdSeq\x20\x04\x58\x63" // bdSeq is 99
	sample := sparkplugSample(t)
	run(t, `{subjects: "spBv1//0.>", to: OUT, reduce: "changes read=sparkplug"}`, func(p *plant) {
		p.publishOn(string(topic.AppendSubject(nil, sample[0].Topic)), sample[0].Payload)
		p.publishOn(string(topic.AppendSubject(nil, sample[3].Topic)), death)
		time.Sleep(time.Minute)
		if got := p.stored(); len(got) != 1 {
			p.T.Fatalf("the hub has %d results before the death counts", len(got))
		}
		p.edge.PowerCut()
		p.start()
		p.advance(6 * time.Second)
		time.Sleep(time.Minute)
		if got := p.stored(); len(got) != 2 || !bytes.Contains(got[1].Data, []byte(`"Batch","value":null`)) {
			p.T.Fatalf("the hub has %d results, and no death", len(got))
		}
	})
}
