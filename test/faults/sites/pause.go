//go:build linux

package main

import (
	"fmt"
	"slices"
	"time"

	"petiole/test/faults/rig"
)

// measurePauses prints how long the tills of an offline shop wait when the leader of its stream dies with its disk.
func measurePauses(w *world) {
	shop := w.openShop()
	w.Office.Nodes[0].Kill()
	w.timePauses("hub", shop, func() { w.Must(shop.Verify(w.Ctx)) })
	w.Must(w.Office.Start(w.Office.Nodes...))
	w.finish(shop)
	shop.Close()
	if w.natsServer != "" {
		w.timePauses("nats-server", w.openLeafCluster(), func() {})
	}
}

// timePauses calls settle after each swap of a computer.
func (w *world) timePauses(program string, shop *rig.Region, settle func()) {
	var pauses []time.Duration
	for range w.rounds {
		w.Sell()
		victim, began := w.leader(shop), time.Now()
		w.destroy(victim)
		w.Sell()
		pauses = append(pauses, w.LongestPause(began))
		w.Must(shop.Start(victim))
		settle()
	}
	fmt.Printf("sites: pause: %s: %d lost computers, median %v, longest %v\n", program, len(pauses), median(pauses), slices.Max(pauses))
}

// openLeafCluster starts a shop of three nats-servers, and kills the server whose leaf nodes they are.
func (w *world) openLeafCluster() *rig.Region {
	port, err := rig.FreePort()
	w.Must(err)
	office, shop := w.NewHub("nats-office", w.natsServer, 1), w.NewHub("nats-shop", w.natsServer, 3)
	office.Nodes[0].JetStream, office.Nodes[0].More = "domain: hub", fmt.Sprintf("leafnodes { listen: %q }", rig.Addr(port))
	shop.SyncAlways = true
	for _, n := range shop.Nodes {
		n.JetStream, n.More = "domain: shop", fmt.Sprintf(`leafnodes { remotes: [{ url: "nats-leaf://%s" }] }`, rig.Addr(port))
	}
	w.Must(office.Start(office.Nodes...))
	w.Must(shop.Start(shop.Nodes...))
	w.CreateSales(shop)
	w.OpenTills(shop)
	w.Sell()
	office.Close()
	return shop
}
