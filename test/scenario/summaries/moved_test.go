package summaries

import (
	"encoding/json"
	"testing"
	"time"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/node/ops/admin"
	"petiole/test/scenario"
)

// The press falls silent after a minute, and the oven does not. Both are forgotten at 5:00, and hold until 10:00.
func TestForgettingEndsHeldValues(t *testing.T) {
	for pattern, want := range map[string][2]int{"plant.press": {300, 600}, "*": {300, 600}, "plant.*": {300, 300}} {
		runTicking(t, `expect_each: "30s", reduce: "every=1m hold=1h stats=last"`, func(p *plant) {
			time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
			p.poll(6, "true", "plant.press", "plant.oven")
			p.poll(24, "true", "plant.oven")
			p.sources(p.edge, admin.ForgetSourcesCommand, pattern)
			p.edge.PowerCut()
			p.start()
			time.Sleep(5*time.Minute + 30*time.Second)
			ran := map[string]float64{}
			for _, m := range p.stored() {
				var s struct {
					Fields map[string]struct{ Integral float64 }
				}
				p.Must("read a summary", json.Unmarshal(m.Data, &s))
				ran[m.Subject] += s.Fields["value"].Integral
			}
			if got := [2]int{int(ran["plant.press"] + 0.5), int(ran["plant.oven"] + 0.5)}; got != want {
				p.T.Errorf("after forgetting %s, the press and the oven have run for %v s, want %v", pattern, got, want)
			}
		})
	}
}

// A node is born at the new computer, and the old one publishes its will afterwards.
func TestLateDeathAtAReplacedComputer(t *testing.T) {
	const birth = "\x12\x09\x0a\x03Run\x20\x04\x58\x01" // the Int64 Run is 1
	for _, when := range []string{"linked", "restarted without a link", "unaware"} {
		scenario.Run(t, 1, func(s *scenario.Site) {
			const mqtt = "mqtt { host: 0.0.0.0, port: 1883 }"
			p := &plant{Site: s, hub: s.Hubs("", "hub")[0], edge: s.Edge(mqtt, "plant")}
			publish := func(at *scenario.Machine, kind, payload string) {
				time.Sleep(time.Minute)
				node := mqtttest.Dial(s.T, must(at.Dial(1883)), packet.V311, mqtttest.Connect{})
				node.Publish(mqtttest.Message{Topic: "spBv1.0/hall/" + kind + "/press", Payload: payload, QoS: 1})
				node.Ping()
				node.Disconnect()
				time.Sleep(2 * time.Minute)
			}
			export := plan.Export{Subjects: []string{"spBv1//0.>"}, To: "OUT", Reduce: "changes read=sparkplug"}
			s.Must("join", p.edge.Join(must(p.hub.Invite("plant", registry.Rights{Exports: []plan.Export{export}}))))
			publish(p.edge, "NBIRTH", birth)

			collect := func() {
				s.Must("collect", p.hub.Do(upkeep.CollectCommand, registry.CollectRequest{Edge: "plant"}, &registry.Collected{}))
			}
			spare, token := s.Edge(mqtt, "spare"), must(p.hub.Replace("plant"))
			if when != "unaware" {
				collect()
			}
			s.Must("join", spare.Join(token))
			publish(spare, "NBIRTH", birth)
			if when == "restarted without a link" {
				p.hub.Stop()
				p.edge.PowerCut()
				p.edge.Start()
			}
			publish(p.edge, "NDEATH", "")
			switch when {
			case "restarted without a link":
				p.hub.Start()
			case "unaware":
				collect()
				p.edge.Stop()
				p.edge.Start()
			}
			time.Sleep(10 * time.Minute)

			var last struct {
				Time  time.Time
				Value any
			}
			for _, m := range p.stored() {
				var change struct{ Tags []json.RawMessage }
				s.Must("read a change", json.Unmarshal(m.Data, &change))
				tag := last
				if s.Must("read a tag", json.Unmarshal(change.Tags[0], &tag)); tag.Time.After(last.Time) {
					last = tag
				}
			}
			alarm := ""
			if when == "unaware" {
				alarm = "request a rebirth"
			} else if len(p.stored()) != 3 || last.Value != 1.0 {
				s.T.Errorf("%s: the last of %d values is %v", when, len(p.stored()), last.Value)
			}
			p.reports(health.ExportSurplus, alarm, p.hub)
		})
	}
}
