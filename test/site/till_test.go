package site_test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/devices"
	"petiole/internal/fleet/plan"
	"petiole/test/site"
)

// reboot cuts the edge's power for a while.
func (p *guardedPlant) reboot(downtime time.Duration) {
	p.edge.PowerCut()
	time.Sleep(downtime)
	p.edge.Start()
	var err error
	p.sensor, err = p.Connect(p.edge).JetStream()
	p.Must("connect", err)
}

// restoreHub kills the hub, and starts it from a backup.
func (p *guardedPlant) restoreHub(b site.Backup) {
	p.hub.Kill()
	p.hub.Restore(b)
	p.hub.Start()
	var err error
	p.office, err = p.Connect(p.hub).JetStream()
	p.Must("connect", err)
}

func TestDuplicateWindowOutlastsAPowerCut(t *testing.T) {
	rights := plantExport("SALES", "")
	rights.Exports[0].DuplicateWindow = "2d"
	runGuardedPlant(t, "", rights, func(p *guardedPlant) {
		sell := func(repeat bool) {
			p.T.Helper()
			if ack, err := p.sensor.Publish("plant.sale", nil, nats.MsgId("till1-7")); err != nil || ack.Duplicate != repeat {
				p.T.Fatalf("%+v, %v", ack, err)
			}
			p.awaitDelivery()
		}
		sell(false)
		for _, p.edge.Clock = range []time.Duration{0, 30 * 24 * time.Hour} { // the second looks like a month without power
			p.reboot(3 * time.Minute)
			sell(true)
		}
		st, err := p.edge.Status()
		p.Must("status", err)
		if d := st.Hub.Exports[0].Duplicates; d == nil || d.Span != 48*time.Hour {
			p.T.Errorf("the status has %v", d)
		}
		_, err = p.sensor.UpdateStream(&nats.StreamConfig{Name: "EXPORT_SALES", Subjects: []string{"plant.>"}})
		wantError(p.T, err, "duplicate_window")

		p.Must("remove the setting", p.hub.Set("plant", devices.Edit{Entries: plantExport("SALES", ""), DuplicateWindow: new(plan.Duration)}))
		p.awaitDelivery()
		sell(false)
	})
}
