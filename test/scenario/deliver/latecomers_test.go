package deliver

import (
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/test/scenario"
)

func TestDeviceThatReturnsAfterItsCommands(t *testing.T) {
	for name, prepare := range map[string]func(*world){
		"beside a screen": func(w *world) {
			w.join(commandsOf("plant"))
			w.useSpare()
			w.listen(w.edge, "cmd.>")
		},
		"beside a screen with a session": func(w *world) {
			w.join(commandsOf("plant"))
			w.useSpare()
			w.down.subscribe("screen")
		},
		"of all edges": func(w *world) {
			w.down.subject = "other.cmd.a"
			w.join(commandsOf("other"))
			w.useSpare()
		},
		"across a restart": func(w *world) {
			w.down.subject = "other.cmd.a"
			w.join(commandsOf("other"))
			w.useSpare()
			w.down.subscribe("screen")
			w.edge.PowerCut()
			w.edge.Start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachHub(t, func(w *world) {
				prepare(w)
				w.command(2)
				own := w.down.subject
				w.down.subject = own + ".other"
				w.command(1)
				w.well()

				w.down.filter = "cmd/a"
				device := w.down.subscribe("device")
				w.shows(w.edge, health.DeliveryLost, `for the MQTT subscriber "device"`)
				w.shows(w.hub, health.DeliveryLost, "of CMD: 1-2.")

				w.down.subject = own
				device.expect(w.down.send(1))
				w.Must("acknowledge", w.hub.AckEdges("plant", ""))
				w.edge.Stop()
				w.edge.Start()
				device.expect(w.down.send(1))
				time.Sleep(10 * time.Minute)
				w.well()
			})
		})
	}
}

// A deliverer looks for new subscriptions only every few seconds.
func TestDeviceThatReturnsJustBeforeARestart(t *testing.T) {
	for name, end := range map[string]func(*scenario.Machine){"stop": (*scenario.Machine).Stop, "power cut": (*scenario.Machine).PowerCut} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 1, func(w *world) {
				w.down.subject = "other.cmd.a"
				w.join(commandsOf("other"))
				w.useSpare()
				w.command(2)
				time.Sleep(time.Second)
				w.down.subscribe("device")
				end(w.edge)
				w.edge.Start()
				w.shows(w.hub, health.DeliveryLost, "of CMD: 1-2.")
			})
		})
	}
}

func TestNewSubscriptionsThatHaveMissedNothing(t *testing.T) {
	for name, before := range map[string]func(*world){
		"no swap":         func(w *world) { w.command(1) },
		"before the swap": func(w *world) { w.command(1); time.Sleep(10 * time.Minute); w.useSpare() },
		"retained":        func(w *world) { w.useSpare(); w.retain(w.hub, "other/cmd/", "a=1") },
		"QoS 0":           func(w *world) { w.useSpare(); w.down.send(1, "Nmqtt-Pub", "0") },
		"expired":         func(w *world) { w.useSpare(); w.down.send(1, "Nmqtt-Expiry", "30") },
		"another topic":   func(w *world) { w.useSpare(); w.command(1); w.down.filter = "cmd/b" },
		"a week later": func(w *world) {
			w.useSpare()
			w.command(1)
			w.edge.Stop()
			w.hub.Stop()
			time.Sleep(7 * 24 * time.Hour)
			w.hub.Start()
			w.edge.Start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 1, func(w *world) {
				w.down.subject = "other.cmd.a"
				w.join(commandsOf("other"))
				before(w)
				time.Sleep(time.Minute)
				w.down.subscribe("device")
				time.Sleep(10 * time.Minute)
				w.well()
			})
		})
	}
}

func TestCommandIsReportedOnce(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.join(commandsOf("plant"))
		w.useSpare()
		w.command(1)
		w.shows(w.hub, health.DeliveryLost, "of CMD: 1.")
		w.Must("acknowledge", w.hub.AckEdges("plant", ""))
		w.down.subscribe("device")
		time.Sleep(10 * time.Minute)
		w.well()
	})
}
