package transfer

import (
	"sync"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/frame"
)

// arrivals counts the messages that an edge had stored before it offered their export. A backlog may drain before
// any report shows it, and the hub's completeness logs need to know its times.
type arrivals struct {
	mu       sync.Mutex
	byTarget map[string]fleet.Arrivals // with the times of the edge's clock
}

func (a *arrivals) add(o *frame.Offer, b *frame.Batch) {
	var n uint64
	var first, last int64
	for i := 0; i < len(b.Msgs) && b.Msgs[i].Seq <= o.Last; i++ {
		t := b.Msgs[i].Time
		n++
		if n == 1 {
			first, last = t, t
		}
		first, last = min(first, t), max(last, t)
	}
	if n == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byTarget == nil || len(a.byTarget) > frame.MaxOffers {
		a.byTarget = map[string]fleet.Arrivals{}
	}
	a.byTarget[o.To] = a.byTarget[o.To].Add(fleet.Arrivals{Msgs: n, First: time.Unix(0, first), Last: time.Unix(0, last)})
}

// describe sets the arrivals of an edge's exports, by the hub's clock.
func (a *arrivals) describe(e *fleet.Edge) {
	ahead := e.Clock.Round(time.Minute) // jitter must not move a message over midnight
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := range e.Exports {
		x := &e.Exports[i]
		x.Arrivals = a.byTarget[x.To]
		if x.Arrivals.Msgs > 0 {
			x.Arrivals.First, x.Arrivals.Last = x.Arrivals.First.Add(-ahead), x.Arrivals.Last.Add(-ahead)
		}
	}
}
