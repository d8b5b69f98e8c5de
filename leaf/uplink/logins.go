package uplink

import (
	"context"
	"sync"
	"time"

	"petiole/internal/config"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/internal/retry"
)

// usageEvery is how often an edge with planned users looks at how its clients log in. Only a change goes to the hub.
const usageEvery = 2 * time.Second

// reportUsage keeps the hub informed of how the clients log in, until stop is called. home is nil outside a cluster.
func (u *Uplink) reportUsage(c *config.Config, home Home) (stop func()) {
	if !c.Link.Clients {
		u.plans.service.SetUsage(nil)
		return func() {}
	}
	report := func() {
		now := time.Now()
		all := u.node.Logins(now)
		if home != nil {
			all = append(all, home.OtherLogins()...)
		}
		u.plans.service.SetUsage(logins.Summarise(all, now))
	}
	report()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for retry.Sleep(ctx, usageEvery) {
			report()
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// forgetsClients reports whether the next plan lacks the present one's users only because a hub before 0.7 has
// read it. Such a hub sends no clients beside a plan, and does not renew its time. packed is next as it has come.
func forgetsClients(present, next *plan.Plan, packed []byte) bool {
	_, beside := plan.Unpack(packed)
	meant := len(beside) > 0 && next.Changed.After(present.Changed)
	return present.Clients != nil && next.Clients == nil && !meant
}
