package orders

import (
	"fmt"
	"testing"
	"time"

	"petiole/internal/base/health"
)

// deny restarts a gateway with an owner's `link { deny }`.
func (w *world) deny(g *gateway, pattern string) {
	g.Stop()
	g.Configure(gatewaySettings+fmt.Sprintf("\nlink { deny: [%q] }", pattern), w.gatewayStore)
	g.Start()
	time.Sleep(moment)
}

func TestDenialOfOtherSubjectsLeavesOrdersAlone(t *testing.T) {
	for _, pattern := range []string{"hr.>", "cmd.lathe.>"} {
		t.Run(pattern, func(t *testing.T) {
			run(t, 1, single, func(w *world) {
				w.deny(w.gateways[0], pattern)
				j := w.send("press")
				w.start("press").gets(moment, j)
				w.says(j, "received: by press at gw1")
				w.checkLaw()
			})
		})
	}
}

func TestDenialOfAllOrdersIsNamed(t *testing.T) {
	for _, pattern := range []string{"cmd.>", "orders.>"} {
		t.Run(pattern, func(t *testing.T) {
			run(t, 1, layout{nodes: 1, within: time.Minute}, func(w *world) {
				w.deny(w.gateways[0], pattern)
				j := w.send("press")
				w.start("press").gets(moment)
				w.says(j, fmt.Sprintf("waiting: at the hub, because gw1 refuses orders: it may carry %q", pattern))
				w.alarms(w.office[0], health.OrderUndelivered, "gw1 refuses orders")
			})
		})
	}
}
