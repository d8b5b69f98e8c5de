package orders

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
	"unique"

	"petiole/internal/fleet/order"
)

// openOrders has the orders of one stream, as far as they were read. It is pure.
//
// It is derived from the stream of orders and the stream of receipts, and never stored. So a new leader builds it again,
// and it cannot disagree with a restored stream. An order is in entries from its reading until the stream has lost it.
// It gets the new orders before each page of receipts, so it has all that a receipt can concern.
//
// Only the stream's [term] changes it, under that term's lock.
type openOrders struct {
	entries map[uint64]*entry // by number
	through uint64            // the last sequence that was read
	changes uint64            // counts the changes, for the cache of the summary

	// paths caches the path of each subject, for these routes and this limit of head office.
	paths  map[string]order.Path
	plans  *plans
	routes order.Routes
	office time.Duration
}

// entry is an order that is still in the stream.
type entry struct {
	order.Order
	// closed says that it has its receipt. At a site it stays until head office removes it.
	closed bool
	// failure is the verdict that a receipt has given without closing it, or nil.
	failure *order.Verdict
	// offered says that an offer of it has had no answer.
	offered bool
}

func newOpenOrders() *openOrders { return &openOrders{entries: map[uint64]*entry{}} }

func (b *openOrders) add(o order.Order) {
	o.Subject = unique.Make(o.Subject).Value() // many orders share it
	b.entries[o.Number] = &entry{Order: o}
	b.through = o.Number
	b.changes++
}

func (b *openOrders) remove(number uint64) {
	delete(b.entries, number)
	b.changes++
}

// usePlans makes the list of open orders judge by the given routes.
func (b *openOrders) usePlans(p *plans, routes order.Routes, office time.Duration) {
	if p != b.plans || office != b.office || len(b.paths) > 2*len(b.entries)+1000 {
		b.plans, b.routes, b.office, b.paths = p, routes, office, map[string]order.Path{}
		b.changes++
	}
}

func (b *openOrders) path(subj string) order.Path {
	p, known := b.paths[subj]
	if !known {
		p = b.routes.Path(subj, b.office)
		b.paths[subj] = p
	}
	return p
}

// effect is what a receipt does to the list of open orders.
type effect struct {
	closes    bool
	mayRepeat bool // another receipt may have come first
}

// apply enters a receipt.
func (b *openOrders) apply(r *record) effect {
	e := b.entries[r.Number]
	isOpen := e != nil && e.ID == r.ID() && e.Subject == r.Subject && !e.closed
	if !isOpen {
		return effect{mayRepeat: r.Closes()}
	}
	b.changes++
	if r.Outcome == order.OutcomeUnanswered {
		e.offered = true
		return effect{}
	}
	if !r.isOwn() && !b.routes.Covers(r.Sender, r.Subject) {
		why := fmt.Sprintf("%s says that it was %s, but does not take this subject", cmp.Or(r.Sender, "an unnamed edge"), r.Outcome)
		e.failure = cmp.Or(e.failure, new(order.Undelivered(why)))
		return effect{}
	}
	if r.Closes() {
		e.closed = true
		return effect{closes: true, mayRepeat: e.failure != nil}
	}
	refusal := r.attributed()
	e.failure = new(refusal.Refusal())
	return effect{}
}

// open returns the orders without a receipt that closes them, in no order.
func (b *openOrders) open(yield func(*entry) bool) {
	for e := range maps.Values(b.entries) {
		if !e.closed && !yield(e) {
			return
		}
	}
}

// judge returns the verdict on an open order.
func (e *entry) judge(path order.Path, now time.Time, linkOf func(edge string) order.Link) order.Verdict {
	v := path.Judge(e.Order, now, linkOf)
	if e.failure != nil {
		v = *e.failure
	}
	if e.offered {
		return v.Offered()
	}
	return v
}

// orderCounts counts the open orders at one time.
type orderCounts struct {
	open, failing uint64
	byEdge        map[string]uint64          // counts the failing ones for each edge of their paths
	unrefused     uint64                     // counts the failing ones that no receipt has refused
	awaited       map[order.Stop]order.Order // the oldest order with time left for each user, by the first edge of its path
	oldest        []uint64                   // the numbers of the first failing ones
	until         time.Time                  // the next deadline; zero if there is none
	ahead         time.Time                  // the time of an order that the clock has not nearly reached; zero if there is none
}

// maxNamed limits the orders that an alarm names.
const maxNamed = 20

func (b *openOrders) orderCounts(now time.Time) (t orderCounts) {
	t.awaited, t.byEdge = map[order.Stop]order.Order{}, map[string]uint64{}
	for e := range b.open {
		t.open++
		if e.SentAt().Sub(now) > order.MaxAhead {
			t.ahead = e.SentAt()
		}
		path := b.path(e.Subject)
		deadline := path.Deadline(e.Order)
		if e.failure == nil && now.Before(deadline) {
			if t.until.IsZero() || deadline.Before(t.until) {
				t.until = deadline
			}
			t.await(path.Stops[0], e.Order)
			continue
		}
		t.failing++
		for _, stop := range path.Stops {
			t.byEdge[stop.Edge]++
		}
		if e.failure == nil {
			t.unrefused++
		}
		if i, _ := slices.BinarySearch(t.oldest, e.Number); i < maxNamed {
			t.oldest = slices.Insert(t.oldest, i, e.Number)
			t.oldest = t.oldest[:min(len(t.oldest), maxNamed)]
		}
	}
	return t
}

func (t *orderCounts) await(first order.Stop, o order.Order) {
	if older, known := t.awaited[first]; first.To.User != "" && (!known || o.Number < older.Number) {
		t.awaited[first] = o
	}
}
