package metrics_test

import (
	"fmt"
	"testing"

	"petiole/internal/fleet"
	"petiole/internal/ops/admin"
)

// A stream whose counts are unknown has no series, because zeros would say that all is delivered.
func TestOrders(t *testing.T) {
	src := source(t)
	status := src.Status()
	status.Orders = []fleet.Orders{{Stream: "A", Known: true, Open: 5, Undelivered: 2}, {Stream: "B"}}
	src.Status = func() admin.Status { return status }
	all := gather(t, src)
	if got := fmt.Sprint(all["petiole_orders_open"], all["petiole_orders_undelivered"]); got != "[5] [2]" {
		t.Error(got)
	}
}
