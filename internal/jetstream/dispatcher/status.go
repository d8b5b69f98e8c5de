package dispatcher

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"petiole/internal/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/order"
	"petiole/internal/health"
	"petiole/internal/mqtt/topic"
)

// Status describes the orders of one import at its edge.
type Status struct {
	Stream  string `json:"stream"`
	Waiting uint64 `json:"waiting"` // the orders that have time left, and no receipt
	Overdue uint64 `json:"overdue"`
	// Held says why the edge offers none at the moment, and Error why it cannot.
	Held  string `json:"held,omitempty"`
	Error string `json:"error,omitempty"`
	// Addressees lists some of those for which orders wait. Those that need a person come first.
	Addressees []Wait `json:"addressees,omitempty"`
}

// Wait says why the orders of one addressee wait.
type Wait struct {
	Addressee string `json:"addressee"`
	Orders    uint64 `json:"orders"`
	Why       string `json:"why"`             // a clause about the addressee
	Topic     string `json:"topic,omitempty"` // is set if the addressee is connected, and cannot get an order there
}

func (w Wait) String() string {
	if w.Topic == "" {
		return w.Addressee + " " + w.Why
	}
	return fmt.Sprintf("on %s, %s %s", w.Topic, w.Addressee, w.Why)
}

const (
	maxWaits      = 20          // limits [Status.Addressees]
	statusTimeout = time.Second // limits the wait for a dispatcher that reads or writes
)

// Status describes the dispatchers. s may be nil.
func (s *Set) Status() (list []Status) {
	if s == nil {
		return nil
	}
	for _, d := range s.list() {
		reply := make(chan Status, 1)
		select {
		case d.asked <- reply:
			list = append(list, <-reply)
		case <-d.ended:
		case <-time.After(statusTimeout):
			list = append(list, Status{Stream: d.id.Name, Held: "the edge is reading them"})
		}
	}
	return list
}

func (d *dispatcher) status() Status {
	s := Status{Stream: d.id.Name, Held: d.gate.closed()}
	if err := cmp.Or(d.failure, d.storeFailure()); err != nil {
		s.Error = escape.Line(err.Error())
	}
	d.queues.sweep()
	now, _ := d.gate.now()
	for to, orders := range d.queues.byAddressee {
		w := d.waitOf(to)
		for _, o := range orders {
			if now.Before(d.deadline(o)) {
				w.Orders++
			}
		}
		s.Waiting += w.Orders
		s.Overdue += uint64(len(orders)) - w.Orders
		if w.Orders > 0 && s.Held+s.Error == "" {
			s.Addressees = append(s.Addressees, w)
		}
	}
	slices.SortFunc(s.Addressees, func(a, b Wait) int {
		return cmp.Or(cmp.Compare(b.Topic, a.Topic), cmp.Compare(a.Addressee, b.Addressee))
	})
	s.Addressees = s.Addressees[:min(len(s.Addressees), maxWaits)]
	return s
}

func (d *dispatcher) waitOf(to order.Addressee) Wait {
	w := Wait{Addressee: escape.Line(to.String()), Why: string(order.Absent)}
	if o, barred := d.obstacles[to]; barred && o.Obstacle != order.Absent {
		name, _ := topic.AppendName(nil, o.subject)
		w.Why, w.Topic = string(o.Obstacle), escape.Line(string(name))
	} else if d.busy[to] != nil {
		w.Why = string(order.Unanswered)
	}
	return w
}

// Conditions lists what keeps orders from an addressee that is there.
func Conditions(list []Status) (all health.List) {
	for _, s := range list {
		stream := health.Object{Type: "import", Name: s.Stream}
		if s.Error != "" {
			all.Add(health.OrdersFailing.New("the orders of %s are not offered: %s", s.Stream, s.Error).Of(stream))
		}
		if len(s.Addressees) > 0 && s.Addressees[0].Topic != "" {
			w := s.Addressees[0]
			all.Add(health.OrderBlocked.New("%s for %s: %s", fleet.Plural(w.Orders, "order waits", "orders wait"), w.Addressee, w).Of(stream))
		}
	}
	return all
}
