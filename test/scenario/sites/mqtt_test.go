package sites

import (
	"strconv"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/mqtttest"
	"petiole/sync/live/retained"
	"petiole/test/scenario"
)

// eachWay runs script for each mix of live entries and `deliver`. The gateway's state/# goes up, and cmd/# comes down.
func eachWay(t *testing.T, script func(*chain)) {
	const deliver = `deliver: [{ stream: SALES, subjects: ["*.state.a", "*.*.state.a"] }]`
	lower := liveEntries(plan.Live{Up: "state.>", Prefix: "gw"}, plan.Live{Down: "cmd.>", Prefix: "gw"})
	upper := liveEntries(plan.Live{Up: "*.state.>", Prefix: "plant"}, plan.Live{Down: "*.cmd.>", Prefix: "plant"})
	states, whole := exporting("", "state.>").Exports, exporting("SALES").Exports
	commands := func(prefix string) []plan.Import {
		return []plan.Import{{Stream: "CMD", Filter: "plant.gw.cmd.>", Deliver: prefix != "", Prefix: prefix}}
	}
	for name, way := range map[string]struct {
		settings  tierSettings
		plant, gw plan.Plan
	}{
		"live":              {tierSettings{}, upper, lower},
		"both ways":         {tierSettings{}, liveEntries(plan.Live{Up: "gw.>", Prefix: "plant"}, plan.Live{Down: "gw.>", Prefix: "plant"}), liveEntries(plan.Live{Up: "*.a", Prefix: "gw"}, plan.Live{Down: "*.a", Prefix: "gw"})},
		"stored":            {tierSettings{office: deliver}, plan.Plan{Exports: whole, Imports: commands("")}, plan.Plan{Exports: states, Imports: commands("plant.gw")}},
		"stored, then live": {tierSettings{plant: deliver}, plan.Plan{Live: upper.Live[:1], Imports: commands("plant")}, plan.Plan{Exports: states, Live: lower.Live[1:]}},
	} {
		t.Run(name, func(t *testing.T) {
			runChain(t, way.settings, func(c *chain) {
				c.newStream(c.office, "CMD", "plant.*.cmd.>")
				c.link(way.plant, way.gw)
				for _, topic := range []string{"state/a", "cmd/a"} {
					c.openSession(c.office, "plant/gw/"+topic)
					c.openSession(c.gw, topic)
				}
				script(c)
			})
		})
	}
}

func (c *chain) setValues(value string) {
	c.publishMQTT(c.gw, "state/a", value, true)
	c.publishMQTT(c.office, "plant/gw/cmd/a", value, true)
}

// wantValues checks that both ends retain the value, and that their sessions have got it once.
func (c *chain) wantValues(value string) {
	c.T.Helper()
	for _, topic := range []string{"state/a", "cmd/a"} {
		for m, topic := range map[*scenario.Machine]string{c.gw: topic, c.office: "plant/gw/" + topic} {
			c.wantRetained(m, topic, value)
			c.wantQueued(m, topic, value)
		}
	}
}

func TestRetainedValuesCrossASite(t *testing.T) {
	eachWay(t, func(c *chain) {
		c.setValues("first")
		time.Sleep(retained.VerifyAfter + time.Minute)
		c.wantValues("first")
		for i, fault := range []func(){
			func() { c.Cut(c.plant, c.office) }, func() { c.Cut(c.plant, c.gw) }, c.plant.Stop, c.plant.PowerCut,
		} {
			fault()
			quiesce()
			c.setValues(strconv.Itoa(i))
			quiesce()
			c.Net.Heal()
			c.plant.Start()
			quiesce()
			restarts := c.all()[i%3]
			restarts.Stop()
			restarts.Start()
			quiesce()
			c.wantValues(strconv.Itoa(i))
		}
		c.Cut(c.plant, c.office)
		c.setValues("")
		quiesce()
		c.Net.Heal()
		quiesce()
		c.wantValues("")
		c.wantHealthy()
	})
}

func TestRestoredSiteSetsNoValueBack(t *testing.T) {
	eachWay(t, func(c *chain) {
		c.setValues("old")
		quiesce()
		c.wantValues("old")
		backup, err := c.plant.Backup()
		c.Must("back up", err)
		c.setValues("new")
		quiesce()
		c.wantValues("new")
		for _, away := range []*scenario.Machine{c.office, c.gw, nil} {
			if c.Net.Heal(); away != nil {
				c.plant.PowerCut()
				c.Cut(c.plant, away)
				c.plant.Restore(backup)
				c.plant.Start()
			}
			quiesce()
			c.wantRetained(c.gw, "cmd/a", "new")
			c.wantRetained(c.office, "plant/gw/state/a", "new")
		}
	})
}

func TestWillsCrossASite(t *testing.T) {
	eachWay(t, func(c *chain) {
		connect := func(m *scenario.Machine, topic, will string) {
			c.dialMQTT(m, mqtttest.Connect{ClientID: "device", KeepAlive: 10, Will: &mqtttest.Message{Topic: topic, Payload: will, QoS: 1, Retain: true}})
		}
		connect(c.gw, "state/a", "silent")
		connect(c.office, "plant/gw/cmd/a", "silent")
		quiesce()
		c.wantValues("silent")
		connect(c.gw, "state/a", "stopped")
		c.gw.Stop()
		quiesce()
		c.wantQueued(c.office, "plant/gw/state/a", "stopped")
	})
}

func TestSiteCountsWhatAnAbsentEndMisses(t *testing.T) {
	for _, direction := range []string{"up", "down"} {
		t.Run(direction, func(t *testing.T) {
			runChain(t, tierSettings{}, func(c *chain) {
				c.newStream(c.office, "CMD", "plant.down")
				c.link(plan.Plan{Live: []plan.Live{{Up: "up"}}, Imports: []plan.Import{{Stream: "CMD", Filter: "plant.>", Deliver: true, Prefix: "plant"}}},
					liveEntries(plan.Live{Up: "up"}, plan.Live{Down: "down"}))
				from, to, topic := c.gw, c.office, "up"
				if direction == "down" {
					from, to, topic = to, from, "plant/down"
				}
				c.openSession(to, direction)
				to.Stop()
				quiesce()
				c.publishMQTT(from, topic, "missed", false)
				c.wantCheck(c.plant, string(health.MQTTLost))
			})
		})
	}
}

// One link's messages have arrived, which says nothing about those of the other.
func TestSiteRemembersMessagesInFlight(t *testing.T) {
	runChain(t, tierSettings{}, func(c *chain) {
		c.link(liveEntries(plan.Live{Up: "up"}), liveEntries(plan.Live{Down: "down"}))
		c.openSession(c.office, "up")
		c.openSession(c.gw, "down")
		c.Cut(c.plant, c.office)
		c.publishMQTT(c.plant, "up", "lost", false)
		c.publishMQTT(c.plant, "down", "arrives", false)
		quiesce()
		c.plant.PowerCut()
		c.plant.Start()
		c.wantCheck(c.plant, string(health.MQTTLost))
	})
}
