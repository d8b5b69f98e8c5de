//go:build linux

package main

import (
	"context"
	"fmt"
	"strings"

	"petiole/test/faults/rig"
	"petiole/test/faults/rig/tiers"
)

// sites is the company of a case about sites.
type sites struct {
	*tiers.Company
	setup
}

func withSites(script func(sites)) func(context.Context, setup) error {
	return func(ctx context.Context, s setup) error {
		return tiers.Play(ctx, s.dir, func(c *tiers.Company) { script(sites{c, s}) })
	}
}

// restart stops a node, and starts it with another program.
func (s sites) restart(hub *rig.Region, n *rig.Node, program string) {
	s.Must(n.Stop(rig.StopTimeout))
	hub.Program = program
	s.Must(hub.Start(n))
}

// wantRefusal kills a node, and checks that the old hub refuses its store. It then starts the node again.
func (s sites) wantRefusal(hub *rig.Region, n *rig.Node, what string) {
	n.Kill()
	n.Program = s.old.Hub
	s.Must(refused("hub", what, func() error { return hub.Start(n) }))
	n.Program = ""
	s.Must(hub.Start(n))
}

// surroundSite puts the release above and below a site, and then upgrades head office.
func surroundSite(s sites) {
	s.StartOffice(s.old.Hub)
	plant := s.StartHub("hull", s.now.Hub, 1)
	s.Run(plant, "join", s.Invite(plant))
	gateway := s.AddGateway(plant, s.old.Edge, "press")
	if s.old.version >= v06 {
		upgradeOffice(s, plant, gateway.EdgeURL())
		return
	}
	s.OpenTill(tiers.Origin{Edge: "hull", Prefix: "hull.press", Flat: true}, gateway.EdgeURL())
	s.Sell()
	s.AwaitRows()
	s.wantRefusal(plant, plant.Nodes[0], "a head office")
	s.Sell()
	s.Audit(plant)
	s.Shows(plant, "head office is older than 0.6", "status", "--json")

	s.restart(s.Office, s.Office.Nodes[0], s.now.Hub)
	s.OpenTill(tiers.Below(plant, "press"), gateway.EdgeURL())
	s.Sell()
	s.AwaitRows()
	s.wantRefusal(s.Office, s.Office.Nodes[0], "nested origins")
	s.Sell()
	s.Audit(plant)
}

// upgradeOffice continues surroundSite for a release that knows sites.
func upgradeOffice(s sites, plant *rig.Region, gateway string) {
	s.OpenTill(tiers.Below(plant, "press"), gateway)
	s.Sell()
	s.AwaitRows()
	s.restart(s.Office, s.Office.Nodes[0], s.now.Hub)
	s.Sell()
	s.Audit(plant)
	s.AwaitComplete()
}

// joinUpgradedHub makes a site of a filled hub. After `hub leave`, the release serves it again.
func joinUpgradedHub(s sites) {
	s.StartOffice(s.now.Hub)
	plant := s.StartHub("hull", s.old.Hub, 1)
	node, gateway := plant.Nodes[0], s.AddGateway(plant, s.old.Edge, "press")
	sell := func() {
		s.OpenTill(tiers.Below(plant, "press"), gateway.EdgeURL())
		s.Sell()
		s.CloseTills()
		s.Must(gateway.AwaitDelivered(s.Ctx))
	}
	sell()
	s.restart(plant, node, s.now.Hub)
	s.Run(plant, "join", s.Invite(plant))
	sell()
	s.wantRefusal(plant, node, "a head office")
	s.Audit(plant)

	s.Run(plant, "leave")
	s.restart(plant, node, s.old.Hub)
	sell()
	s.AwaitWell(plant)
	s.restart(plant, node, s.now.Hub)
	_, token, _ := strings.Cut(s.Run(s.Office, "edges", "replace", plant.Name), " join ")
	s.Run(plant, "join", token)
	s.Audit(plant)
}

// joinUpgradedCluster upgrades three nodes while tills sell. They must refuse to join until the last one is new.
func joinUpgradedCluster(s sites) {
	s.StartOffice(s.now.Hub)
	shop := s.StartHub("york", s.old.Hub, 3)
	s.CreateSales(shop)
	s.OpenTills(shop)
	token := s.Invite(shop)
	for i, n := range shop.Nodes {
		s.Sell()
		s.restart(shop, n, s.now.Hub)
		_, err := shop.Leader(s.Ctx, tiers.Stream, 2)
		s.Must(err)
		if old := shop.Nodes[i+1:]; len(old) > 0 {
			s.wantNoJoin(shop, token, old[0])
		}
	}
	s.Run(shop, "join", token)
	s.AwaitRows()
	for _, n := range shop.Nodes {
		s.AwaitWell(shop)
		s.wantRefusal(shop, n, "a cluster's head office")
		s.Sell()
	}
	s.Audit(shop)
	s.AwaitComplete()
}

// wantNoJoin checks that `hub join` fails, and names a node to upgrade.
func (s sites) wantNoJoin(shop *rig.Region, token string, old *rig.Node) {
	s.Await(func() error {
		out, err := shop.Command(s.Ctx, "join", token)
		if err == nil {
			s.Must(fmt.Errorf("the cluster joins while %s is old: %s", old.Name, out))
		} else if !strings.Contains(err.Error(), old.Name) || !strings.Contains(err.Error(), "upgrade") {
			return err
		}
		return nil
	})
}
