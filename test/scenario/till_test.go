package scenario_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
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
func (p *guardedPlant) restoreHub(b scenario.Backup) {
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
		limited := &nats.StreamConfig{Name: "EXPORT_SALES", Subjects: []string{"plant.>"}, MaxBytes: 1 << 20}
		_, err = p.sensor.UpdateStream(limited)
		p.Must("limit the stream", err)
		sell(true)
		limited.Duplicates = time.Hour
		_, err = p.sensor.UpdateStream(limited)
		wantError(p.T, err, "duplicate_window")

		p.Must("shorten the window", p.hub.Set("plant", registry.Edit{Entries: plantExport("SALES", ""), DuplicateWindow: new(plan.NoDuplicateWindow)}))
		p.awaitDelivery()
		sell(false)
	})
}

// Without keep, the first sale has left a capture stream when its ID comes again.
func TestReusedIDsAreCounted(t *testing.T) {
	for _, captured := range []bool{true, false} {
		t.Run(fmt.Sprint("captured ", captured), func(t *testing.T) {
			rights := plantExport("SALES", "")
			rights.Exports[0].DuplicateWindow = "2d"
			runGuardedPlant(t, "", rights, func(p *guardedPlant) {
				if !captured {
					_, err := p.sensor.AddStream(&nats.StreamConfig{Name: "POS", Subjects: []string{"plant.>"}, Duplicates: time.Hour})
					p.Must("create a stream", err)
				}
				sell := func(payload string, repeated, reused uint64) {
					p.T.Helper()
					if ack, err := p.sensor.Publish("plant.sale", []byte(payload), nats.MsgId("till1-1")); err != nil || ack.Duplicate != (repeated > 0) {
						p.T.Fatalf("%+v, %v", ack, err)
					}
					p.await("the counts", func(e fleet.Edge, _ fleet.Ledger) bool {
						if len(e.Exports) == 0 {
							return false
						}
						l := e.Exports[0].Counts()
						return l.Stored == 1 && l.Repeated == repeated && l.Reused.Msgs == reused
					})
				}
				sell("tea", 0, 0)
				sell("tea", 1, 0)
				p.awaitDelivery()
				p.edge.Stop() // the ID now comes from a checkpoint
				p.edge.Start()
				p.reboot(0)
				if captured {
					_, err := p.sensor.Publish("plant.sale", []byte("milk"), nats.MsgId("till1-1"))
					if refusal, ok := errors.AsType[*nats.APIError](err); !ok || refusal.Code != 409 {
						p.T.Fatalf("another payload gets %v", err)
					}
					p.awaitTrouble(p.hub, "409 for a reused ID")
					time.Sleep(2 * time.Minute)
					_, err = p.sensor.Publish("plant.sale", []byte("milk"), nats.MsgId("till1-1"))
					p.Must("retry", err)
					p.awaitStored("SALES", 2)
					return
				}
				sell("milk", 2, 1)
				p.awaitTrouble(p.edge, "another payload")
				p.awaitTrouble(p.hub, "another payload")
				p.Must("acknowledge", p.hub.AckEdges("plant", health.ExportReusedID))
				p.awaitDelivery()
			})
		})
	}
}

// A till can send a lost sale again under its ID.
func TestJournalRestoresAPurgedSale(t *testing.T) {
	runGuardedPlant(t, "", plantExport("SALES", ""), func(p *guardedPlant) {
		sell := func(repeat bool) {
			p.T.Helper()
			if ack, err := p.sensor.Publish("plant.sale", nil, nats.MsgId("till1-7")); err != nil || ack.Duplicate != repeat {
				p.T.Fatalf("%+v, %v", ack, err)
			}
		}
		p.hub.Stop()
		sell(false)
		p.Must("purge", p.sensor.PurgeStream("EXPORT_SALES"))
		p.hub.Start()
		p.awaitTrouble(p.hub, "send their journals again")
		time.Sleep(2 * time.Minute) // until then the ID alone decides
		sell(false)
		sell(true)
		p.await("the sale", func(e fleet.Edge, _ fleet.Ledger) bool {
			return len(e.Exports) > 0 && e.Exports[0].Counts().Stored == 1
		})
	})
}
