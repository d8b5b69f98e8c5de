package lanes

import (
	"cmp"
	"time"

	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

const dropNoRoom = "it is larger than the rest of the link's monthly budget; raise `monthly`, or give the entry `priority: high`"

// Reasons for which the monthly budget refuses a write to an import.
const (
	RefusedStopped = "the link's monthly budget is nearly used up, which stops writes to imports: raise `monthly`"
	RefusedNoRoom  = "the write is larger than the rest of the link's monthly budget: raise `monthly`"
)

// budgetUrgency returns the urgency by which the monthly budget treats a lane. Objects only borrow the
// urgency of high priority.
func budgetUrgency(u transport.Urgency) transport.Urgency {
	if u == traffic.ObjectUrgency {
		return transport.UrgencyBulk
	}
	return u
}

// WhyOverBudget returns why the edge's budget drops messages of that urgency, or "".
func (s *Set) WhyOverBudget(u transport.Urgency) string {
	switch {
	case u == transport.UrgencyBulk, !s.session.Window().Limits().Stopped.Has(budgetUrgency(u)): // deliveries wait instead
		return ""
	case u == traffic.ObjectUrgency:
		return DropObjectsStopped
	}
	return DropStopped
}

// admit passes the writer's batch through the window's gate, and reports whether the budget has room for it.
// It never waits for the budget, because that may take weeks. Deliveries are parked instead, and
// other messages are dropped.
func (w *writer) admit() bool {
	s, ln := w.set, w.ln
	size := wireSize(w.batch)
	if ln.out.Begin(size) == nil {
		return true
	}
	ln.out.End()
	reason := s.whyNoRoom(ln.urgency)
	s.mu.Lock()
	now := time.Now()
	dropped := w.batch[:0]
	for _, m := range w.batch {
		if ln.urgency == transport.UrgencyBulk && !m.Route.Write {
			s.park(m, size, now)
		} else {
			ln.Drop(m, reason, now)
			dropped = append(dropped, m)
		}
	}
	if len(ln.Lost) > 0 { // the rest of an object must not cross without these chunks
		for _, m := range ln.extract(func(m *Item) bool { return ln.Lost.Has(m.Msg.Target(), m.Msg.Data) }) {
			ln.Drop(m, reason, now)
			dropped = append(dropped, m)
		}
	}
	s.mu.Unlock()
	for i := range dropped {
		if m := &dropped[i]; m.Route.Write {
			s.link.FailWrite(m, reason)
		}
	}
	clear(w.batch)
	return false
}

// whyNoRoom returns why the gate has refused a batch of a lane. The bulk lane drops only writes.
func (s *Set) whyNoRoom(u transport.Urgency) string {
	switch {
	case u == traffic.ObjectUrgency:
		return cmp.Or(s.WhyOverBudget(u), dropObjectNoRoom)
	case u != transport.UrgencyBulk:
		return cmp.Or(s.WhyOverBudget(u), dropNoRoom)
	case s.StopsBulk():
		return RefusedStopped
	}
	return RefusedNoRoom
}

// StopsBulk reports whether the monthly budget stops deliveries and writes to imports.
func (s *Set) StopsBulk() bool { return s.session.Window().Limits().Stopped.Has(transport.UrgencyBulk) }

// wireSize returns an upper bound for the bytes of a batch on the wire.
func wireSize(batch []Item) (size int) {
	for i := range batch {
		m := &batch[i]
		size += m.Msg.Size() + QueuedOverhead + len(m.pack.wire) // the overhead covers lengths and the reply's tag
		for _, group := range m.Msg.Groups {
			size += len(group) + 2
		}
		if m.Route.Entry == nil {
			size += wireMargin
		}
	}
	return size + size/256
}

// wireMargin bounds the bytes that a message of JetStream gains on the wire, such as a wrapped deliver subject.
const wireMargin = 96
