//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"os"
	"syscall"
	"time"

	"petiole/test/faults/rig"
	"petiole/test/faults/rig/tiers"
)

// openShop starts head office, and a shop of three computers whose sales arrive.
func (w *world) openShop() *rig.Region {
	w.StartOffice(w.programs.Hub)
	shop := w.StartHub("york", w.programs.Hub, 3)
	w.CreateSales(shop)
	w.Run(shop, "join", w.Invite(shop))
	w.OpenTills(shop)
	w.Sell()
	w.AwaitRows()
	return shop
}

// leader returns the leader of the sales, once all replicas are current.
func (w *world) leader(shop *rig.Region) *rig.Node {
	n, err := shop.Leader(w.Ctx, tiers.Stream, 2)
	w.Must(err)
	return n
}

// holder returns the node that runs the link.
func (w *world) holder(shop *rig.Region) (holder *rig.Node) {
	w.Await(func() error {
		var status struct {
			Holder string `json:"link_holder"`
		}
		w.Must(json.Unmarshal([]byte(w.Run(shop, "status", "--json")), &status))
		for _, holder = range shop.Nodes {
			if holder.Name == status.Holder {
				return nil
			}
		}
		return fmt.Errorf("the holder is %q", status.Holder)
	})
	return holder
}

func (w *world) destroy(n *rig.Node) {
	n.Kill()
	w.Must(os.RemoveAll(n.Store))
}

// loseDiskOffline destroys a computer while sales wait. The other two must deliver them.
func loseDiskOffline(w *world) {
	shop := w.openShop()
	for range w.rounds {
		for _, choose := range []func(*rig.Region) *rig.Node{w.holder, w.leader} {
			w.Office.Nodes[0].Kill()
			w.Sell()
			victim := choose(shop)
			w.destroy(victim)
			w.Sell()
			w.Must(w.Office.Start(w.Office.Nodes...))
			w.AwaitComplete()
			w.Shows(w.Office, "york: .*node_offline", "status", "--check")
			w.Must(shop.Start(victim))
			w.AwaitWell(shop)
		}
	}
	w.finish(shop)
}

// strikeNodes kills, freezes and empties holders and leaders. Sales must arrive during each fault.
func strikeNodes(w *world) {
	shop := w.openShop()
	start := func(n *rig.Node) { w.Must(shop.Start(n)) }
	faults := []struct {
		name       string
		begin, end func(*rig.Node)
	}{
		{"killed", func(n *rig.Node) { n.Kill() }, start},
		{"frozen", func(n *rig.Node) { w.Must(n.Halt()) }, func(n *rig.Node) { w.Must(n.Signal(syscall.SIGCONT)) }},
		{"emptied", w.destroy, start},
	}
	for range w.rounds {
		for _, fault := range faults {
			for role, choose := range map[string]func(*rig.Region) *rig.Node{"holder": w.holder, "leader": w.leader} {
				victim, began := choose(shop), time.Now()
				fault.begin(victim)
				w.Sell()
				w.AwaitRows()
				fmt.Printf("sites: the %s %s is %s, and the tills wait %v\n", role, victim.Name, fault.name, w.LongestPause(began))
				fault.end(victim)
				w.Sell()
				w.AwaitWell(shop)
			}
		}
	}
	w.finish(shop)
	w.Must(shop.Verify(w.Ctx))
}
