package live

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"petiole/internal/broker"
	"petiole/internal/varint"
	"petiole/sync/carrier"
	"petiole/sync/live/traffic"
)

// An edit of an entry's priority changes the lane of its subjects. Two steps keep their order: the queued
// messages move to the new lane, and that lane waits until the peer has those that were under way.

// reorderWait limits that wait, because it also holds back the lane's other entries.
const reorderWait = 3 * time.Second

// precedence names the entries whose messages a lane must not overtake.
type precedence struct {
	entries []*entry
	until   time.Time
}

// storeTable makes t the current table, and moves the messages whose priority it changes.
func (l *Link) storeTable(t *table) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before, now, changed := l.table(), time.Now(), false
	l.active.Store(t)
	for _, e := range t.outbound {
		e.Superseded = false
	}
	for _, old := range before.outbound {
		if slices.Contains(t.outbound, old) {
			continue
		}
		old.Superseded = true
		for _, e := range t.outbound {
			if e.Urgency() == old.Urgency() || !traffic.Succeeds(e.Live, old.Live) {
				continue
			}
			changed = true
			for _, u := range []carrier.Urgency{e.Urgency(), e.UrgencyFor(nil, true)} {
				l.lane(u, now).follow(old, now)
			}
		}
	}
	if changed {
		l.requeue(now)
	}
}

// follow makes the lane's next batch wait for the messages of e.
func (ln *lane) follow(e *entry, now time.Time) {
	p := &ln.follows
	if now.After(p.until) {
		p.entries = nil
	}
	if !slices.Contains(p.entries, e) {
		p.entries = append(p.entries, e)
	}
	p.until = now.Add(reorderWait)
}

// requeue puts all queued messages into the lanes that their subjects have now. The caller holds mu.
func (l *Link) requeue(now time.Time) {
	var all []queued
	for _, ln := range slices.Backward(l.lanes[:]) { // parked messages are older than those of the bulk lane
		for ln != nil && len(ln.items) > 0 {
			if m := ln.pop(); isSuperseded(&m.route) {
				all = append(all, m.unpack()...)
			} else {
				all = append(all, m)
			}
		}
	}
	clear(l.parked.needs)
	for _, m := range all {
		m.route.Urgency = l.currentUrgency(m.msg, &m.route)
		ln := l.lane(m.route.Urgency, now)
		ln.push(m)
		l.startWriter(ln, now)
	}
	for _, ln := range l.lanes {
		if ln != nil {
			ln.resume()
		}
	}
}

// isSuperseded reports whether the route's entry has left the table. The caller holds the link's mu.
func isSuperseded(r *traffic.Route) bool { return r.Entry != nil && r.Entry.Superseded }

// currentUrgency returns the lane of a message that an earlier table may have routed. The caller holds mu.
func (l *Link) currentUrgency(m *broker.LeafMsg, r *traffic.Route) carrier.Urgency {
	if !isSuperseded(r) {
		return r.Urgency
	}
	to := m.Target()
	for _, e := range l.table().outbound {
		if traffic.HasPrefix(to, e.LocalPrefix) && e.Pattern.Matches(to[len(e.LocalPrefix):]) {
			delivery, _ := e.consumers.lookup(to)
			return e.UrgencyFor(to, delivery)
		}
	}
	return r.Urgency
}

// awaitPreceding waits until the peer has published the messages that the other lanes had taken before an edit.
func (l *Link) awaitPreceding(p precedence) {
	ctx, cancel := context.WithDeadline(l.s.Context(), p.until)
	defer cancel()
	l.until(ctx, func() bool {
		return !slices.ContainsFunc(l.lanes[:], func(ln *lane) bool { return ln != nil && ln.takenUnder != nil && ln.takenUnder != l.table() })
	})
	for _, e := range p.entries {
		if n := e.Crossed.Load(); n > 0 && ctx.Err() == nil {
			// An older peer refuses the request at once. After that round trip, only a lost packet changes the order.
			_, _ = l.s.Request(ctx, topic, binary.AppendUvarint(binary.AppendUvarint(nil, e.Channel), n))
		}
	}
}

// onArrived answers when this end has published as many messages of a channel as the request names. It answers
// an empty request at once.
func (l *Link) onArrived(ctx context.Context, _ string, request []byte) ([]byte, error) {
	in := varint.NewReader(request)
	channel, n := in.Uint(), in.Uint()
	if e := l.table().receiving[channel]; e != nil {
		ctx, cancel := context.WithTimeout(ctx, reorderWait)
		defer cancel()
		l.until(ctx, func() bool { return e.Crossed.Load() >= n })
	}
	return nil, nil
}
