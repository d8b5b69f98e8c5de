package metrics

import (
	"cmp"

	"petiole/internal/fleet"
	"petiole/internal/nats/broker"
)

// orders reports one stream of a hub's orders. Zeros would claim that all is delivered, so unknown counts are left out.
func (s *scrape) orders(o fleet.Orders) {
	if !o.Known {
		return
	}
	account := cmp.Or(o.Account, broker.GlobalAccount)
	s.put("orders_open", float64(o.Open), account, o.Stream)
	s.put("orders_undelivered", float64(o.Undelivered), account, o.Stream)
}
