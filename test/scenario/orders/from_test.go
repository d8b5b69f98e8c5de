package orders

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/hub/orders"
)

func TestOnlyOpenOrdersKeepFromFromChanging(t *testing.T) {
	const shared = `{ from: "orders.line", to: "cmd.{user}.>", within: "1h" }`
	eachHub(t, func(w *world) {
		press := w.start("press")
		received := w.send("press")
		press.gets(moment, received)
		open := w.send("lathe")
		time.Sleep(moment)
		const refusal = "the open orders from orders.gw1 (2): let them be received, or run `hub orders cancel 'orders.gw1.>'`"
		for _, node := range w.office {
			if got := fmt.Sprint(w.tryApply(node, shared)); !strings.Contains(got, refusal) {
				w.T.Fatalf("%s answers %s, want %s", node.Name, got, refusal)
			}
		}
		w.Must("cancel", w.office[0].Do(orders.CancelCommand, orders.CancelRequest{Orders: []string{"orders.gw1.>"}}, new(orders.Cancellation)))
		w.Must("apply", w.tryApply(w.office[0], shared))
		w.pair = true
		time.Sleep(time.Minute)
		later := w.send("press")
		press.gets(time.Minute, later)
		w.start("lathe").gets(time.Minute)
		w.says(received, "received")
		w.says(open, "cancelled")
		w.says(later, "received")
		if failing := append(w.failing(w.office[0]), w.failing(w.gateways[0].Machine)...); len(failing) > 0 {
			w.T.Errorf("the checks fail: %s", messages(failing))
		}
	})
}
