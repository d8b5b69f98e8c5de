package orders

import (
	"testing"
	"time"

	"petiole/hub/orders"
	"petiole/internal/testkit/effort"
)

// The hub cancels 100,000 orders at a time, so even the quick form takes two rounds.
func TestManyOpenOrders(t *testing.T) {
	count := effort.Pick[uint64](100_001, 1_000_000)
	heap := effort.WatchHeap(t)
	run(t, 1, single, func(w *world) {
		office := w.office[0]
		w.gateways[0].Stop()
		w.flood(count)

		var l orders.Listing
		listing := heap.Growth(func() {
			w.Must("list", office.Do(orders.ListCommand, orders.ListRequest{}, &l))
		})
		if len(l.Orders) != orders.MaxRows || !l.Cut || l.Orders[orders.MaxRows-1].Number != count {
			w.T.Errorf("the listing has %d orders, and says %t about a cut; want the latest %d", len(l.Orders), l.Cut, orders.MaxRows)
		}

		var c orders.Cancellation
		cancelling := heap.Growth(func() {
			w.Must("cancel", office.Do(orders.CancelCommand, orders.CancelRequest{Orders: []string{"orders.gw1.>"}}, &c))
		})
		if c.Count != count || len(c.Orders) != orders.MaxRows {
			w.T.Errorf("the hub has cancelled %d orders, and names %d; want %d and %d", c.Count, len(c.Orders), count, orders.MaxRows)
		}
		if open := w.list(office, ""); len(open) > 0 {
			w.T.Errorf("%d orders stay open", len(open))
		}

		w.T.Logf("the heap has grown by %d MB for the listing, and by %d MB for the cancellation", listing>>20, cancelling>>20)
		if effort.Idle() && (listing > 192<<20 || cancelling > 384<<20) {
			w.T.Error("that is too much")
		}
	})
}

// flood stores so many orders for one machine. The law of the other tests does not follow them.
func (w *world) flood(count uint64) {
	w.T.Helper()
	const burst = 5000
	nc := w.Connect(w.office[0])
	subj := w.from("gw1") + ".cmd.press.job"
	for n := uint64(1); n <= count; n++ {
		if n%burst != 0 && n != count {
			w.Must("publish an order", nc.Publish(subj, []byte("job")))
			continue
		}
		_, err := nc.Request(subj, []byte("job"), time.Minute)
		w.Must("store the orders", err)
	}
	time.Sleep(moment)
}
