package orders

import (
	"maps"
	"math"
	"slices"
	"sync"

	"petiole/internal/fleet/order"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// importReader is the part of a [jetstream.Stream] through which a dispatcher reads its import.
type importReader interface {
	SharedConfig() *api.StreamConfig
	Scan(from uint64, fn func(storage.Message) bool) error
	View(fn func(storage.Store, sync.Locker) error) error
	Watch(fn func()) (cancel func())
}

// queues has the orders of an import that have no answer at this edge.
type queues struct {
	stream  importReader // nil until the edge has the import
	entry   plan.Import
	through uint64 // the last sequence that was read
	// answered is the latest time at which an order with a receipt here was sent. A later order needs no search.
	answered    int64
	byAddressee map[order.Addressee][]order.Order // oldest first
	missed      map[order.ID]int32                // the offers of open orders that have had no answer
}

func newQueues(st importReader, entry plan.Import) *queues {
	return &queues{
		stream:      st,
		entry:       entry,
		answered:    math.MaxInt64,
		byAddressee: map[order.Addressee][]order.Order{},
		missed:      map[order.ID]int32{},
	}
}

// readNew adds the import's new orders, and returns their addressees.
func (q *queues) readNew(receipts *jetstream.Stream) (addressees []order.Addressee, _ error) {
	var fresh []order.Order
	err := q.stream.Scan(q.through+1, func(m storage.Message) bool {
		fresh = append(fresh, order.Of(&m))
		return true
	})
	if err != nil || len(fresh) == 0 {
		return nil, err
	}
	through := fresh[len(fresh)-1].Number
	fresh, err = q.withoutReceipt(fresh, receipts)
	if err != nil {
		return nil, err
	}
	for _, o := range fresh {
		if to, ok := order.AddresseeOf(q.entry, o.Subject); ok {
			q.byAddressee[to] = append(q.byAddressee[to], o)
			addressees = append(addressees, to)
		}
	}
	q.through = through
	return addressees, nil
}

// withoutReceipt drops the orders that have had their answer here, and counts the missed offers of the others. They come
// again after a start, and from a restored hub.
func (q *queues) withoutReceipt(orders []order.Order, receipts *jetstream.Stream) ([]order.Order, error) {
	doubtful := map[order.ID]bool{}
	for _, o := range orders {
		if o.Sent <= q.answered {
			doubtful[o.ID] = false
		}
	}
	if len(doubtful) == 0 {
		return orders, nil
	}
	var latest int64
	missed := map[order.ID]int32{}
	err := receipts.Scan(1, func(m storage.Message) bool {
		r, _, ok := order.ReceiptIn(&m)
		if !ok {
			return true
		}
		latest = max(latest, r.ID().Sent)
		switch _, asked := doubtful[r.ID()]; {
		case !asked:
		case r.Outcome == order.OutcomeUnanswered:
			missed[r.ID()]++
		default:
			doubtful[r.ID()] = true
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	q.answered = latest
	maps.DeleteFunc(missed, func(id order.ID, _ int32) bool { return doubtful[id] })
	maps.Copy(q.missed, missed)
	return slices.DeleteFunc(orders, func(o order.Order) bool { return doubtful[o.ID] }), nil
}

// noteReceipt removes an order whose receipt is durable.
func (q *queues) noteReceipt(to order.Addressee, id order.ID) {
	q.answered = max(q.answered, id.Sent)
	q.remove(to, func(o order.Order) bool { return o.ID == id })
}

// noteMissed records how many offers of an order have ended without an answer.
func (q *queues) noteMissed(o order.Order, missed int32) {
	if missed > 0 && q.has(o) {
		q.answered = max(q.answered, o.Sent)
		q.missed[o.ID] = missed
	}
}

func (q *queues) remove(to order.Addressee, gone func(order.Order) bool) {
	q.byAddressee[to] = slices.DeleteFunc(q.byAddressee[to], func(o order.Order) bool {
		if !gone(o) {
			return false
		}
		delete(q.missed, o.ID)
		return true
	})
	if len(q.byAddressee[to]) == 0 {
		delete(q.byAddressee, to)
	}
}

// sweep removes the orders that the hub has closed.
func (q *queues) sweep() {
	for to := range q.byAddressee {
		q.remove(to, func(o order.Order) bool { return !q.has(o) })
	}
}

// has reports whether the import still has an order.
func (q *queues) has(o order.Order) (has bool) {
	if q.stream == nil {
		return false
	}
	_ = q.stream.View(func(store storage.Store, _ sync.Locker) error { // a stream that is out of service has none
		has = store.Has(o.Number)
		return nil
	})
	return has
}

// load returns an order's message. It reports false if the import no longer has that, or cannot read it.
func (q *queues) load(o order.Order) (m storage.Message, ok bool) {
	err := q.stream.View(func(store storage.Store, _ sync.Locker) (err error) {
		m, err = store.Load(o.Number)
		return err
	})
	return m, err == nil && m.Time == o.Sent
}
