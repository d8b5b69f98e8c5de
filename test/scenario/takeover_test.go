package scenario_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// After a fail-over, the shop's old node may still have the export open. The shop takes it over from itself.
func TestFailOverIsNoClone(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		var takeovers atomic.Int32
		hubs, shop := s.AddHubs("hub", "a", "b", "c"), s.AddEdge("shop")
		for _, m := range append(hubs, shop) {
			m.Logged = func(line string) {
				if strings.Contains(line, "has taken over the export") {
					takeovers.Add(1)
				}
				if strings.Contains(line, "storage reset") {
					t.Errorf("%s suspects a clone: %s", m.Name, line)
				}
			}
			m.Configure("", "")
			m.Start()
		}
		s.Await("join", func() error {
			token, err := hubs[0].Invite("shop", registry.Rights{Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}})
			if err != nil {
				return err
			}
			return shop.Join(token)
		})
		till := s.Connect(shop)
		sell := func(seconds int) {
			for range seconds {
				s.Must("sell", till.Publish("pos.sale", nil))
				time.Sleep(time.Second)
			}
		}
		for _, node := range hubs {
			sell(20)
			s.Cut(shop, node)
			sell(40)
			s.Net.Heal()
		}
		if takeovers.Load() == 0 {
			t.Error("no node had the export open")
		}
	})
}
