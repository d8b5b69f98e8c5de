//go:build linux

package main

import (
	"context"

	"petiole/test/faults/rig"
	"petiole/test/faults/rig/tiers"
)

// runSite upgrades a site between an old head office and an old edge, and then head office.
func runSite(ctx context.Context, s setup) error {
	return tiers.Play(ctx, s.dir, func(c *tiers.Company) {
		c.StartOffice(s.old.Hub)
		plant := c.StartHub("hull", s.old.Hub, 1)
		c.Run(plant, "join", c.Invite(plant))
		gateway := c.AddGateway(plant, s.old.Edge, "press")
		c.OpenTill(tiers.Below(plant, "press"), gateway.EdgeURL())
		for _, hub := range []*rig.Region{plant, c.Office} {
			c.Sell()
			c.AwaitRows()
			c.Must(hub.Nodes[0].Stop(rig.StopTimeout))
			hub.Program = s.now.Hub
			c.Must(hub.Start(hub.Nodes[0]))
		}
		c.Sell()
		c.Audit(plant)
		c.AwaitComplete()
	})
}
