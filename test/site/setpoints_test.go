package site_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/hub/devices"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/mqtttest"
	"petiole/internal/mqtt/packet"
	"petiole/test/site"
)

const withMQTT = "mqtt { port: 1883 }"

func dialMQTT(s *site.Site, m *site.Machine, connect mqtttest.Connect) *mqtttest.Client {
	conn, err := m.Dial(1883)
	s.Must("dial", err)
	return mqtttest.Dial(s.T, conn, packet.V311, connect)
}

// setpoints are retained at a hub, and go down to a plant.
type setpoints struct {
	*site.Site
	hubs  []*site.Machine
	plant *site.Machine
}

func runSetpoints(t *testing.T, nodes []string, script func(*setpoints)) {
	site.Run(t, 1, func(s *site.Site) {
		p := &setpoints{s, s.Hubs(withMQTT, nodes...), s.Edge(withMQTT, "plant")}
		token, err := p.hubs[0].Invite("plant", devices.Rights{Plan: plan.Plan{Live: []plan.Live{{Down: "set.>"}}}})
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
	wantAlarms(p.Site, alarms, p.hubs[0], p.plant)
}

// backUp returns a function that restores the hub while the plant is cut off.
func (p *setpoints) backUp(asImage bool) (restore func()) {
	hub := p.hubs[0]
	image := hub.Snapshot()
	backup, err := hub.Backup()
	p.Must("back up", err)
	return func() {
		hub.PowerCut()
		p.Cut(p.plant, hub)
		if asImage {
			hub.ReplaceDisk(image)
		} else {
			hub.Restore(backup)
		}
		hub.Start()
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
