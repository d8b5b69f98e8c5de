package priority

import (
	"context"
	"time"

	"petiole/sync/frame"
	"petiole/sync/transport"
)

// The gate keeps the lanes within the monthly budget. It admits whole messages, because a stop may
// last for weeks, and the peer would hold half a message for that long.
//
// Each end admits messages by itself while less than [Limits.Allowance] is under way. Any other
// message needs a reservation. The edge keeps the reservations of both ends, because it has the count.

// pieceOverhead estimates the headers, acknowledgements and reports for one piece of at most step bytes.
const pieceOverhead = 160

// laneKey names a lane at the edge.
type laneKey struct {
	id  uint64
	hub bool // the hub writes it
}

// claim is a lane's wish to send up to an offset.
type claim struct {
	end     uint64
	urgency transport.Urgency
}

// gate is guarded by Conn.mu.
type gate struct {
	lanes   map[uint64]*Lane
	pending []byte // frames for the peer

	// Only an edge uses these.
	left              int64 // bytes of the month that are not used yet
	reserved, refused map[laneKey]claim
}

// exempt reports whether lanes of that urgency pass a used-up budget.
func exempt(u transport.Urgency) bool {
	return u == transport.UrgencyLiveHigh || u == transport.UrgencyBulkHigh
}

// Carried reports whether this end has sent messages of high priority, or read more than the heads of lanes.
func (c *Conn) Carried() bool {
	read := c.BytesRead()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.carried || read > step
}

// ChargeAs makes the gate treat the lane as one of another urgency. Call it after SetUrgency.
func (l *Lane) ChargeAs(u transport.Urgency) {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	l.charged = u
}

// Begin asks the gate for the next n bytes, and returns nil if they may pass. Otherwise it returns a
// channel that is closed when a new attempt may succeed. At a hub it may wait for the edge's answer.
//
// Write calls Begin and waits. A writer calls Begin itself if it must not wait, or if a message takes
// several writes. It calls End if it then writes fewer bytes, or gives up after a refusal.
func (l *Lane) Begin(n int) (retry <-chan struct{}) {
	c := l.c
	c.mu.Lock()
	defer c.mu.Unlock()
	end := l.flight.sent + uint64(n)
	switch {
	case l.closed, end <= max(l.begun, laneHead): // the transport reports the end of a closed lane
	case exempt(l.charged):
		c.carried = true
	case c.limits.Stopped.Has(l.charged):
		return c.changes()
	case c.limits.Allowance == 0, c.unreserved()+int64(n) <= c.limits.Allowance:
	default:
		retry = c.changes()
		if !l.reserve(end) {
			return retry
		}
	}
	l.begun = max(l.begun, end)
	return nil
}

// End returns what Begin has admitted and the writer has not used.
func (l *Lane) End() {
	l.c.mu.Lock()
	l.begun = l.flight.sent
	flush := l.trim(l.flight.sent)
	l.c.mu.Unlock()
	if flush {
		l.c.reporter.flush()
	}
}

// admit waits until n bytes may pass. It returns early if the lane or the connection ends.
func (l *Lane) admit(n int) {
	for retry := l.Begin(n); retry != nil; retry = l.Begin(n) {
		select {
		case <-retry:
		case <-l.done:
		case <-l.c.Context().Done():
			return
		}
	}
}

// unreserved returns the bytes that this end has admitted by itself, and that the peer has not read.
// The caller holds mu.
func (c *Conn) unreserved() (n int64) {
	now := time.Now()
	for _, l := range c.gate.lanes {
		from := l.flight.seen
		if now.Sub(l.flight.progress) > stallAfter { // these bytes have arrived, or the line is down
			from = l.flight.sent
		}
		from = max(from, l.reserved)
		if l.begun > from && !exempt(l.charged) {
			n += int64(l.begun - from)
		}
	}
	return n
}

// reserve reports whether the budget has room for the lane up to end. The caller holds mu. A hub
// releases it while it waits for the edge.
func (l *Lane) reserve(end uint64) (granted bool) {
	c := l.c
	l.claimed = end
	if c.edge {
		granted = c.decide(laneKey{id: l.ID()}, claim{end, l.charged})
	} else {
		verdict := make(chan bool, 1)
		l.verdict = verdict
		c.gate.pending = frame.Reserve{Lane: l.ID(), End: end, Urgency: uint8(l.charged)}.Append(c.gate.pending)
		c.mu.Unlock()
		c.reporter.flush()
		select {
		case granted = <-verdict:
		case <-l.done:
		case <-c.Context().Done():
		}
		c.mu.Lock()
	}
	if granted {
		l.reserved = end
	}
	return granted
}

// trim withdraws the lane's claim beyond an offset. It reports whether a frame for the edge is due.
// The caller holds mu.
func (l *Lane) trim(end uint64) (flush bool) {
	if l.claimed <= end {
		return false
	}
	l.claimed, l.reserved = end, min(l.reserved, end)
	if c := l.c; !c.edge {
		c.gate.pending = frame.Reserve{Lane: l.ID(), End: end}.Append(c.gate.pending)
		return true
	}
	l.c.gate.trim(laneKey{id: l.ID()}, end)
	return false
}

func (g *gate) trim(k laneKey, end uint64) {
	delete(g.refused, k)
	if r, ok := g.reserved[k]; ok {
		g.reserved[k] = claim{min(r.end, end), r.urgency}
	}
}

// OnReserve handles a frame of [frame.TypeReserve].
func (c *Conn) OnReserve(content []byte) error {
	r, err := frame.DecodeReserve(content)
	if err != nil {
		return err
	}
	c.mu.Lock()
	k := laneKey{r.Lane, true}
	switch l := c.gate.lanes[r.Lane]; {
	case !c.edge:
		if l != nil && l.verdict != nil {
			l.verdict <- r.End > 0
			l.verdict = nil
		}
	case r.Urgency == 0:
		c.gate.trim(k, r.End)
	case len(c.gate.reserved)+len(c.gate.refused) > 4*transport.MaxLanes:
		err = frame.Errorf(frame.CodeProtocol, "the hub reserves the budget for too many lanes")
	default:
		if !c.decide(k, claim{r.End, transport.Urgency(r.Urgency)}) {
			r.End = 0
		}
		c.gate.pending = r.Append(c.gate.pending)
	}
	flush := len(c.gate.pending) > 0
	c.mu.Unlock()
	if flush {
		c.reporter.flush()
	}
	return err
}

// decide grants or refuses a claim at the edge. The caller holds mu.
func (c *Conn) decide(k laneKey, want claim) (granted bool) {
	g := &c.gate
	if g.reserved == nil {
		g.reserved, g.refused = map[laneKey]claim{}, map[laneKey]claim{}
	}
	if !c.fits(k, want, c.reservedCost()) {
		g.refused[k] = want
		return false
	}
	g.reserved[k] = want
	delete(g.refused, k)
	return true
}

// fits reports whether the month has room for a claim beside the reservations, which cost so much.
func (c *Conn) fits(k laneKey, want claim, reserved int64) bool {
	room := c.gate.left - reserved
	if want.urgency == transport.UrgencyLive && room > 0 { // as with small messages, the last one may end a little above the budget
		room += max(2*c.limits.Allowance-c.unreserved(), 0)
	}
	return c.limits.Allowance == 0 || c.cost(k, want)-c.cost(k, c.gate.reserved[k]) <= room
}

// cost estimates what the rest of a claim will take on the wire.
func (c *Conn) cost(k laneKey, r claim) int64 {
	var done uint64
	if k.hub {
		done = c.reporter.offset(k.id)
	} else if l := c.gate.lanes[k.id]; l != nil {
		done = l.flight.sent
		if l.flight.unread() >= step { // these bytes may still wait in the transport; the peer never reports a smaller rest
			done = l.flight.seen
		}
	}
	n := int64(min(r.end-min(done, r.end), 1<<40))
	return n + n*pieceOverhead/int64(min(c.scheduler.bucket.piece(), step))
}

// reservedCost returns the cost of all reservations, and forgets those that are used up.
func (c *Conn) reservedCost() (sum int64) {
	for k, r := range c.gate.reserved {
		n := c.cost(k, r)
		sum += n
		if n == 0 {
			delete(c.gate.reserved, k)
		}
	}
	return sum
}

// SetLeft tells an edge's gate how many bytes of the month are unused. It returns how many of them
// are reserved for messages that have begun.
func (c *Conn) SetLeft(left int64) (reserved int64) {
	c.mu.Lock()
	c.gate.left, reserved = left, c.reservedCost()
	retry := false
	for k, want := range c.gate.refused {
		if c.fits(k, want, reserved) {
			delete(c.gate.refused, k)
			retry = true
		}
	}
	c.mu.Unlock()
	if retry {
		c.update(func() {
			c.retries++
			c.wake()
		})
	}
	return reserved
}

// Refuses reports whether an edge has refused a message on that lane of the hub, which still waits.
func (c *Conn) Refuses(lane uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, refused := c.gate.refused[laneKey{lane, true}]
	return refused
}

// Stopped returns nil if lanes of that urgency may send. Otherwise it returns a channel that is
// closed when the limits change.
func (c *Conn) Stopped(u transport.Urgency) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.limits.Stopped.Has(u) {
		return nil
	}
	return c.changes()
}

// Await waits while lanes of that urgency are stopped. It fails only if ctx ends meanwhile.
func (c *Conn) Await(ctx context.Context, u transport.Urgency) error {
	for changed := c.Stopped(u); changed != nil; changed = c.Stopped(u) {
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// changes returns a channel that the next call of wake closes. The caller holds mu.
func (c *Conn) changes() <-chan struct{} {
	if c.changed == nil {
		c.changed = make(chan struct{})
	}
	return c.changed
}

// wake makes the writers that wait at the gate try again. The caller holds mu.
func (c *Conn) wake() {
	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
	for i := range c.upkeep {
		if u := &c.upkeep[i]; u.waiting {
			u.timer.Reset(0)
		}
	}
}
