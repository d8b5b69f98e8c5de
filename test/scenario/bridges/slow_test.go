package bridges

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/mqtt/packet"
)

// slowBroker starts a fake that takes a second for each message.
func (w *world) slowBroker() {
	w.fakeOf(packet.V5, func(p *packet.Packet) []byte {
		if p.Type == packet.Publish {
			time.Sleep(time.Second)
		}
		return nil
	})
}

// The backlog may wait in the bridge, in its session, or on the line.
func TestSlowBrokerFailsTheCheck(t *testing.T) {
	for name, c := range map[string]struct {
		settings string
		backlog  int
	}{
		"defaults":           {ours(toFake), 500},
		"few pending":        {strings.Replace(ours(toFake), "port: 1883", "port: 1883, max_ack_pending: 20", 1), 500},
		"beyond a window":    {ours(toFake + ", window: 1024"), 1500},
		"all in wide window": {ours(toFake + ", window: 1024"), 500},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, c.settings, func(w *world) {
				w.slowBroker()
				w.drained(w.hub)
				w.publish(w.hub, "york/data/sale", 1, c.backlog)
				time.Sleep(4 * time.Minute)
				w.well(w.hub)
				time.Sleep(70 * time.Second)
				w.shows(w.hub, health.BridgeFailing, "has not caught up")
				time.Sleep(time.Duration(c.backlog) * time.Second)
				w.well(w.hub)
			})
		})
	}
}

func TestSteadyTrafficPassesTheCheck(t *testing.T) {
	run(t, 1, ours(toFake), func(w *world) {
		w.slowBroker()
		w.drained(w.hub)
		w.publish(w.hub, "york/data/sale", 1, 10) // so some are always on their way
		for range afterAlarm / time.Second {
			w.publish(w.hub, "york/data/sale", 1, 1)
			time.Sleep(time.Second)
		}
		w.well(w.hub)
		w.drained(w.hub)
	})
}
