package upgrader_test

import (
	"testing"
	"testing/synctest"
	"time"

	"petiole/hub/rollout"
	"petiole/internal/fleet"
	"petiole/sync/upgrade"
)

func (s *shop) restamp(stamp int64) {
	s.order.Stamp = stamp
	s.upgrader.Order(s.order)
	synctest.Wait()
}

func TestStamps(t *testing.T) {
	for name, stamp := range map[string]int64{"the same": 2, "a higher one": 3, "none": 0} {
		inShop(t, name, func(s *shop) {
			s.set(func() { s.noGo = true })
			s.restamp(2)
			s.offer("2.0.0")
			s.want("1.0.0", fleet.UpgradeReady, "")
			s.restamp(1)
			s.set(func() { s.noGo = false })
			s.pass(trialLength)
			s.want("1.0.0", fleet.UpgradeRefused, upgrade.Outdated)
			s.powerCut()
			s.start()
			s.want("1.0.0", fleet.UpgradeRefused, upgrade.Outdated)
			s.restamp(stamp)
			s.pass(2 * trialLength)
			s.want("2.0.0", fleet.UpgradeDone, "")
		})
	}
}

// The edge hears of the stop without ever having the order.
func TestStopOutlastsAnImageOfTheHub(t *testing.T) {
	inPair(t, func(p *pair) {
		p.edge.Stop()
		p.order()
		image := p.hub.Snapshot()
		p.Must("stop", p.hub.Do(rollout.StopCommand, nil, &fleet.Rollout{}))
		p.edge.Start()
		time.Sleep(5 * time.Second)
		p.hub.Stop()
		p.hub.ReplaceDisk(image)
		p.relaunch()
		p.hub.Start()
		p.want(fleet.UpgradeRefused, upgrade.Outdated)
		p.wantTrouble(p.hub, "may have been stopped")
		p.order()
		p.serveRestart()
		p.want(fleet.UpgradeDone, "")
	})
}
