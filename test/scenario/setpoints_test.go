package scenario_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/hub/nodes"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

const withMQTT = "mqtt { host: 0.0.0.0, port: 1883 }"

func dialMQTT(s *scenario.Site, m *scenario.Machine, connect mqtttest.Connect) *mqtttest.Client {
	conn, err := m.Dial(1883)
	s.Must("dial", err)
	return mqtttest.Dial(s.T, conn, packet.V311, connect)
}

// setpoints are retained at a hub, and go down to a plant.
type setpoints struct {
	*scenario.Site
	hubs  []*scenario.Machine
	plant *scenario.Machine
}

func runSetpoints(t *testing.T, nodes []string, script func(*setpoints)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		p := &setpoints{s, s.Hubs(withMQTT, nodes...), s.Edge(withMQTT, "plant")}
		token, err := p.hubs[0].Invite("plant", registry.Rights{Live: []plan.Live{{Down: "set.>"}}})
		s.Must("invite", err)
		s.Must("join", p.plant.Join(token))
		script(p)
	})
}

// set retains pairs such as "a=1".
func (p *setpoints) set(pairs string) {
	c := dialMQTT(p.Site, p.hubs[0], mqtttest.Connect{})
	for pair := range strings.FieldsSeq(pairs) {
		name, value, _ := strings.Cut(pair, "=")
		c.Publish(mqtttest.Message{Topic: "set/" + name, Payload: value, QoS: 1, Retain: true})
	}
	c.Disconnect()
	time.Sleep(3 * time.Second)
}

func (p *setpoints) device() *mqtttest.Client {
	c := dialMQTT(p.Site, p.plant, mqtttest.Connect{})
	c.Subscribe("set/#", 0)
	time.Sleep(5 * time.Second)
	return c
}

// want checks what a device of the plant gets, and the alarms.
func (p *setpoints) want(pairs, alarms string) {
	p.T.Helper()
	p.wantAtPlant(pairs, alarms)
	wantAlarms(p.Site, alarms, p.hubs[0])
}

// wantAtPlant is want without the hub's alarms.
func (p *setpoints) wantAtPlant(pairs, alarms string) {
	p.T.Helper()
	time.Sleep(2 * time.Minute)
	var got []string
	c := p.device()
	for m, ok := c.Poll(time.Second); ok; m, ok = c.Poll(time.Second) {
		got = append(got, strings.TrimPrefix(m.Message.Topic, "set/")+"="+m.Message.Payload)
	}
	c.Disconnect()
	if slices.Sort(got); strings.Join(got, " ") != pairs {
		p.T.Fatalf("the plant has %q, want %q", got, pairs)
	}
	wantAlarms(p.Site, alarms, p.plant)
}

// backUp returns a function that restores the hub while the plant is cut off.
func (p *setpoints) backUp(asImage bool) (restore func()) {
	node := p.hubs[0]
	image := node.Snapshot()
	backup, err := node.Backup()
	p.Must("back up", err)
	return func() {
		node.PowerCut()
		p.Cut(p.plant, node)
		if asImage {
			node.ReplaceDisk(image)
		} else {
			node.Restore(backup)
		}
		node.Start()
	}
}

func TestSetpointsOutlastARestoreOfTheHub(t *testing.T) {
	for _, variant := range []string{"backup", "disk image", "restart after the backup", "subscriber"} {
		t.Run(variant, func(t *testing.T) {
			runSetpoints(t, []string{"hub"}, func(p *setpoints) {
				if variant == "subscriber" { // the values cross live
					p.device()
				}
				p.set("changed=1 cleared=1 early=1 same=1")
				restore := p.backUp(variant == "disk image")
				if variant == "restart after the backup" {
					cutPower(p.hubs[0])
				}
				p.set("added=2 changed=2 cleared= early=2 extra=2")
				restore()
				p.set("early=3")
				p.Net.Heal()
				const kept = "added=2 changed=2 early=3 extra=2 same=1"
				p.want(kept, "retained_held")
				cutPower(p.plant, p.hubs[0])
				p.want(kept, "retained_held")

				p.set("added=2 changed=1 extra=")
				p.want("added=2 changed=1 early=3 same=1", "retained_held")
				p.set("cleared=")
				p.want("added=2 changed=1 early=3 same=1", "")
			})
		})
	}
}

func TestSetpointsOutlastABackupThatHasNone(t *testing.T) {
	runSetpoints(t, []string{"hub"}, func(p *setpoints) {
		restore := p.backUp(false)
		p.set("a=1")
		restore()
		p.Net.Heal()
		p.want("a=1", "retained_held")
		p.set("a=2")
		p.want("a=2", "")
	})
}

// replan gives the plant's live entry another subject.
func (p *setpoints) replan(from, to string) {
	entry := func(subject string) registry.Rights {
		return registry.Rights{Live: []plan.Live{{Down: subject}}}
	}
	p.Must("remove the entry", p.hubs[0].Set("plant", registry.Edit{Entries: entry(from), Remove: true}))
	p.Must("add the entry", p.hubs[0].Set("plant", registry.Edit{Entries: entry(to)}))
	time.Sleep(time.Minute)
}

// The plant drops its newer plan when the restored hub's plan is edited.
func TestSetpointsOutlastARestoreOfAnotherSubject(t *testing.T) {
	for name, subject := range map[string]string{"the backup's subject": "set.>", "a new subject": "set.*"} {
		t.Run(name, func(t *testing.T) {
			runSetpoints(t, []string{"hub"}, func(p *setpoints) {
				p.set("a=1 b=1")
				restore := p.backUp(false)
				p.replan("set.>", "set.a")
				p.set("a=2")
				restore()
				p.replan("set.>", subject)
				p.Net.Heal()
				p.want("a=2 b=1", "retained_held")
				p.set("a=3")
				p.want("a=3 b=1", "")

				p.Cut(p.plant, p.hubs...) // the restore is over, so a clearing is no sign of it
				p.set("b=")
				cutPower(p.plant)
				p.Net.Heal()
				p.want("a=3", "")
			})
		})
	}
}

// The plant first compares only a part of its topics with the restored hub.
func TestSetpointsOutlastARestoreOfANarrowerSubject(t *testing.T) {
	runSetpoints(t, []string{"hub"}, func(p *setpoints) {
		p.set("a=1 b=1")
		p.replan("set.>", "set.a")
		restore := p.backUp(false)
		p.replan("set.a", "set.>")
		p.set("a=2 b=2")
		restore()
		p.replan("set.a", "set.a")
		p.Net.Heal()
		p.want("a=2 b=2", "retained_held")
		p.set("a=3")
		p.want("a=3 b=2", "")
		p.replan("set.a", "set.>")
		p.want("a=3 b=2", "retained_held")
		p.set("b=3")
		p.want("a=3 b=3", "")
	})
}

// The node follows the rest of its cluster, unless that is gone.
func TestSetpointsOutlastARestoreOfAClustersNode(t *testing.T) {
	effort.Long(t)
	for _, alone := range []bool{false, true} {
		runSetpoints(t, []string{"a", "b", "c"}, func(p *setpoints) {
			p.set("a=1 b=1")
			p.want("a=1 b=1", "")
			restore := p.backUp(false)
			p.set("a=2")
			if alone {
				p.hubs[1].PowerCut()
				p.hubs[2].PowerCut()
			}
			restore()
			want := ""
			if alone {
				p.Await("the recovery", func() error {
					return p.hubs[0].Do(nodes.RecoverCommand, nodes.RecoverRequest{Force: true}, &[]nodes.Recovery{})
				})
				want = "retained_held"
			}
			p.Net.Heal()
			p.wantAtPlant("a=2 b=1", want) // a recovered node lacks replicas
			p.set("a=3")
			p.wantAtPlant("a=3 b=1", "")
		})
	}
}

func TestSetpointsFollowAHubThatOnlyRestarts(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		runSetpoints(t, nodes, func(p *setpoints) {
			p.set("a=1 b=1")
			p.want("a=1 b=1", "")
			p.Cut(p.plant, p.hubs...)
			p.set("a=2 b=")
			cutPower(p.hubs...)
			p.Net.Heal()
			p.want("a=2", "")
		})
	}
}
