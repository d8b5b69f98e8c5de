package orders

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/order"
	"petiole/internal/nats/topic"
)

// Status describes the orders of one import at its edge.
type Status struct {
	fleet.Dispatch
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
	Topic     string `json:"topic,omitempty"` // is set once a connected addressee has long been unable to get an order there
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
	// blockedAfter is how long a connected addressee may be unable to get its order. It may be about to subscribe.
	blockedAfter = 30 * time.Second
)

// Status describes the dispatchers. s may be nil.
func (s *Set) Status() (list []Status) {
	if s == nil {
		return nil
	}
	for _, d := range s.list() {
		ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
		err := d.call(ctx, func() { list = append(list, d.status()) })
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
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
	o, barred := d.obstacles[to]
	if r := d.busy[to]; r != nil && !barred {
		o, barred = obstacle{order.Silent, r.order, r.aliveFrom()}, true
	}
	if !barred {
		return w
	}
	w.Why = string(o.Obstacle)
	if time.Since(o.since) >= blockedAfter {
		name, _ := topic.AppendName(nil, order.Local(d.queues.entry, o.order.Subject))
		w.Topic = escape.Line(string(name))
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
		if text := s.blocked(); text != "" {
			all.Add(health.OrderBlocked.New("%s", text).Of(stream))
		}
	}
	return all
}

// blocked names the connected addressees that cannot get their orders, with the first one's cause.
func (s *Status) blocked() string {
	var names []string
	for _, w := range s.Addressees {
		if w.Topic != "" {
			names = append(names, w.Addressee)
		}
	}
	if len(names) == 0 {
		return ""
	}
	first := s.Addressees[0]
	text := fmt.Sprintf("%s for %s: %s", fleet.Plural(first.Orders, "order waits", "orders wait"), first.Addressee, first)
	if len(names) > 1 {
		text += ". `status` also has the causes for " + strings.Join(names[1:], ", ")
	}
	return text
}
