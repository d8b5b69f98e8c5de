//go:build linux

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
	"petiole/test/faults/rig/tiers"
)

const (
	ordersEntry = `orders: [{ to: "cmd.{user}.>", within: "3d" }]`
	// orderFiles are the descriptors that a site needs for its orders and receipts. Fewer sites run if they do not fit.
	orderFiles = 3
	// loneOrders are sent, each to another site, with orderPause before each.
	loneOrders = 100
	orderPause = 200 * time.Millisecond
)

// measureOrders reports the hub's processor time for a lone order, while all sites are linked and import their orders.
// The sites have no machines, so the orders stay open.
func (o *options) measureOrders(ctx context.Context, dir string) error {
	return tiers.Play(ctx, dir, func(c *tiers.Company) {
		w := &world{Company: c, options: o, orders: ordersEntry}
		defer w.close()
		w.open(min(o.sites, (maxFiles()-4*spareFiles)/(filesPerSite+orderFiles)))
		w.join()
		w.eachSite(func(s *site) error { return w.poll(func() error { return s.checkStream("ORDERS", 0) }) })
		w.Must(rig.Pause(w.Ctx, min(settle, w.idle)))

		addressees := w.fleet[:min(loneOrders, len(w.fleet))]
		idle := w.timePauses(addressees, func(*site) {})
		busy := w.timePauses(addressees, w.sendOrder)
		for _, s := range addressees {
			w.Must(w.poll(func() error { return s.checkStream("ORDERS", 1) }))
		}
		perPause := func(d time.Duration) float64 { return d.Seconds() * 1000 / float64(len(addressees)) }
		report(fmt.Sprintf("processor time in %v without an order", orderPause), perPause(idle), "ms")
		report("the same with an order", perPause(busy), "ms")
	})
}

// timePauses calls do for each site, with a pause after each. It returns the hub's processor time.
func (w *world) timePauses(sites []*site, do func(*site)) time.Duration {
	before := w.usage()
	for _, s := range sites {
		do(s)
		w.Must(rig.Pause(w.Ctx, orderPause))
	}
	return w.usage().CPU - before.CPU
}

func (w *world) sendOrder(s *site) {
	w.Must(w.office.Ask(w.Ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.Publish(ctx, "orders."+s.Name+".cmd.till.job", []byte(`{"job":"WO-4711"}`))
		return err
	}))
}
