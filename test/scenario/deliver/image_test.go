package deliver

import (
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/test/scenario"
)

// revert starts m from an image that is taken before the events.
func (w *world) revert(m *scenario.Machine, events func()) {
	time.Sleep(5 * time.Second)
	image := m.Snapshot()
	events()
	time.Sleep(5 * time.Second)
	m.Kill()
	m.ReplaceDisk(image)
	m.Start()
	time.Sleep(2 * time.Minute)
}

// acknowledge ends the hub's alarms at all nodes.
func (w *world) acknowledge() {
	for _, m := range w.hubs {
		_ = m.Ack("") // a node without events refuses
	}
	w.well()
}

func TestEdgeImageReportsRepeats(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		valve := w.down.subscribe("valve")
		valve.expect(w.down.send(3))

		w.revert(w.edge, func() {
			_, err := w.down.from.Publish("other.cmd.a", nil)
			w.Must("publish for another edge", err)
		})
		w.well()

		for range 2 { // an acknowledgement does not cover the next image
			var repeated []int
			w.revert(w.edge, func() {
				repeated = w.down.send(2)
				valve.expect(repeated)
			})
			valve.expect(repeated)
			w.shows(w.hub, health.ImportRepeats, `"plant" was restored`)
			w.acknowledge()
		}
		w.edge.PowerCut()
		w.edge.Start()
		time.Sleep(2 * time.Minute)
		w.well()
	})
}

func TestHubImageReportsRepeats(t *testing.T) {
	for name, restarts := range map[string]bool{"running edge": false, "restarted edge": true} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 1, func(w *world) {
				w.join(recipe())
				office := w.up.subscribe("office")
				office.expect(w.up.send(3))

				w.revert(w.hub, func() {})
				w.well()

				var repeated []int
				w.revert(w.hub, func() {
					repeated = w.up.send(2)
					office.expect(repeated)
					if restarts {
						w.edge.Stop()
						w.edge.Start()
					}
				})
				office.expect(repeated)
				w.shows(w.hub, health.DeliveryRepeats, "edges resend")
				w.acknowledge()
				w.hub.Stop()
				w.hub.Start()
				time.Sleep(2 * time.Minute)
				w.well()
			})
		})
	}
}

func TestRecreatedStreamReportsRepeats(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		office := w.up.subscribe("office")
		repeated := w.up.send(3)
		office.expect(repeated)
		w.Must("delete the stream", w.down.from.DeleteStream("DATA"))
		office.expect(repeated)
		w.shows(w.leader("DATA"), health.DeliveryRepeats, "edges resend")
	})
}

// A restore raises an alarm only if something may come twice.
func TestRestoreReportsOnlyRepeats(t *testing.T) {
	for _, c := range []struct {
		name           string
		queued, resent bool
		alarm          string
	}{
		{name: "nothing since the backup"},
		{name: "sold since the backup", resent: true, alarm: "edges resend"},
		{name: "queued in the backup", queued: true, alarm: "since the backup again"},
	} {
		t.Run(c.name, func(t *testing.T) {
			run(t, 1, 1, func(w *world) {
				w.join(recipe())
				office := w.up.subscribe("office")
				office.expect(w.up.send(3))
				var repeated []int
				if c.queued {
					office.leave()
					repeated = w.up.send(2)
				}
				time.Sleep(time.Minute)
				backup, err := w.hub.Backup()
				w.Must("back up", err)
				if c.queued {
					office.resume()
				}
				if c.resent {
					repeated = w.up.send(2)
				}
				if len(repeated) > 0 {
					office.expect(repeated)
				}
				time.Sleep(5 * time.Second)

				w.hub.Kill()
				w.hub.Restore(backup)
				w.hub.Start()
				time.Sleep(2 * time.Minute)
				office.expect(append(repeated, w.up.send(1)...))
				if c.alarm != "" {
					w.shows(w.hub, health.DeliveryRepeats, c.alarm)
				} else if list := w.failing(w.hub); list.Has(health.DeliveryRepeats) {
					w.T.Fatalf("the check says %v", list)
				}
			})
		})
	}
}
