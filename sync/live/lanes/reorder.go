package lanes

import (
	"context"
	"slices"
	"time"

	"petiole/internal/nats/broker"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// An edit of an entry's priority changes the lane of its subjects. Two steps keep their order: the queued
// messages move to the new lane, and that lane waits until the peer has those that were under way.

// ReorderWait limits that wait, because it also holds back the lane's other entries.
const ReorderWait = 3 * time.Second

// precedence names the entries whose messages a lane must not overtake.
type precedence struct {
	entries []*traffic.Entry
	until   time.Time
}

// Table describes the entries that this end sends. It is immutable.
type Table struct {
	Outbound []*traffic.Entry
	// UrgencyOf returns the lane that those entries give a subject. ok is false if none has it. It runs under the Set's lock.
	UrgencyOf func(to []byte) (u transport.Urgency, ok bool)
}

// SetTable makes t the current table, and moves the messages whose priority it changes. Call it before
// any message is routed by t.
func (s *Set) SetTable(t *Table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before, now, changed := s.table, time.Now(), false
	s.table = t
	for _, e := range t.Outbound {
		e.Superseded = false
	}
	for _, old := range before.Outbound {
		if slices.Contains(t.Outbound, old) {
			continue
		}
		old.Superseded = true
		for _, e := range t.Outbound {
			if e.Urgency() == old.Urgency() || !traffic.Succeeds(e.Live, old.Live) {
				continue
			}
			changed = true
			for _, u := range []transport.Urgency{e.Urgency(), e.UrgencyFor(nil, true)} {
				s.lane(u, now).follow(old, now)
			}
		}
	}
	if changed {
		s.requeue(now)
	}
}

// follow makes the lane's next batch wait for the messages of e.
func (ln *lane) follow(e *traffic.Entry, now time.Time) {
	p := &ln.follows
	if now.After(p.until) {
		p.entries = nil
	}
	if !slices.Contains(p.entries, e) {
		p.entries = append(p.entries, e)
	}
	p.until = now.Add(ReorderWait)
}

// requeue puts all queued messages into the lanes that their subjects have now. The caller holds mu.
func (s *Set) requeue(now time.Time) {
	var all []Item
	for _, ln := range slices.Backward(s.lanes[:]) { // parked messages are older than those of the bulk lane
		for ln != nil && len(ln.items) > 0 {
			if m := ln.Pop(); isSuperseded(&m.Route) {
				all = append(all, m.unpack()...)
			} else {
				all = append(all, m)
			}
		}
	}
	clear(s.parked.needs)
	for _, m := range all {
		m.Route.Urgency = s.currentUrgency(m.Msg, &m.Route)
		ln := s.lane(m.Route.Urgency, now)
		ln.Push(m)
		s.startWriter(ln, now)
	}
	for _, ln := range s.lanes {
		if ln != nil {
			ln.resume()
		}
	}
}

// isSuperseded reports whether the route's entry has left the table. The caller holds Set.mu.
func isSuperseded(r *traffic.Route) bool { return r.Entry != nil && r.Entry.Superseded }

// currentUrgency returns the lane of a message that an earlier table may have routed. The caller holds mu.
func (s *Set) currentUrgency(m *broker.LeafMsg, r *traffic.Route) transport.Urgency {
	if isSuperseded(r) {
		if u, ok := s.table.UrgencyOf(m.Target()); ok {
			return u
		}
	}
	return r.Urgency
}

// awaitPreceding waits until the peer has published the messages that the other lanes had taken before an edit.
func (s *Set) awaitPreceding(p precedence) {
	ctx, cancel := context.WithDeadline(s.session.Context(), p.until)
	defer cancel()
	s.progress.Until(ctx, &s.mu, func() bool {
		return !s.anyLane(func(ln *lane) bool { return ln.takenUnder != nil && ln.takenUnder != s.table })
	})
	for _, e := range p.entries {
		if n := e.Crossed.Load(); n > 0 && ctx.Err() == nil {
			s.link.AwaitArrival(ctx, e.Channel, n)
		}
	}
}
