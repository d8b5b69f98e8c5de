package priority

import (
	"cmp"
	"context"
	"time"

	"petiole/sync/transport"
)

// Lane passes writes through the gate, and then to the transport in the pieces that the scheduler grants.
type Lane struct {
	transport.SendLane
	c    *Conn
	done chan struct{} // closed when the lane has failed or was canceled

	flight  flight // guarded by Conn.mu, as are the fields below
	request request
	closed  bool
	lag     lag
	history bool // the lane is one of the [MaxHistories]

	charged transport.Urgency // the urgency for the gate
	// Offsets up to which the gate has admitted bytes, was asked for a reservation, and has one.
	begun, claimed, reserved uint64
	verdict                  chan bool // at a hub, gets the edge's answer; nil if none is due
}

// OpenLane implements [transport.Conn].
func (c *Conn) OpenLane(ctx context.Context) (transport.SendLane, error) {
	l, err := c.Open(ctx)
	if err != nil {
		return nil, err
	}
	return l, nil
}

// Open is OpenLane for a writer that calls [Lane.Begin].
func (c *Conn) Open(ctx context.Context) (*Lane, error) {
	inner, err := c.Conn.OpenLane(ctx)
	if err != nil {
		return nil, err
	}
	l := &Lane{SendLane: inner, c: c, done: make(chan struct{}), flight: flight{urgency: transport.UrgencyBulk}, charged: transport.UrgencyBulk}
	c.mu.Lock()
	defer c.mu.Unlock()
	l.lag = newLag(c.minRTT())
	if c.scheduler.lanes == nil {
		c.scheduler.lanes, c.gate.lanes = map[uint64]*flight{}, map[uint64]*Lane{}
	}
	c.scheduler.lanes[l.ID()], c.gate.lanes[l.ID()] = &l.flight, l
	return l, nil
}

// SetUrgency implements [transport.SendLane].
func (l *Lane) SetUrgency(u transport.Urgency) {
	l.SendLane.SetUrgency(u)
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	l.flight.urgency, l.charged = u, u
}

// Write waits until the budget has room for all of p, and then sends it.
func (l *Lane) Write(p []byte) (int, error) {
	l.admit(len(p))
	return l.write(p)
}

// write sends p without asking the gate.
func (l *Lane) write(p []byte) (written int, err error) {
	l.c.writers.Add(1)
	defer l.c.writers.Add(-1)
	for began := time.Now(); written < len(p); {
		n, err := l.SendLane.Write(p[written : written+l.await(len(p)-written)])
		written += n
		if err != nil {
			l.close()
			return written, err
		}
		l.c.mu.Lock()
		now := time.Now()
		l.flight.left(now)
		l.lag, began = l.lag.after(n, now.Sub(began)), now
		l.c.mu.Unlock()
	}
	return written, nil
}

// await waits until the lane may pass some of n bytes, and returns how many. If the lane or the
// connection ends, it returns n, so that the transport's write reports the cause.
func (l *Lane) await(n int) int {
	c := l.c
	c.mu.Lock()
	if l.closed || !c.scheduler.active() {
		l.flight.skip(n)
		c.mu.Unlock()
		return n
	}
	r := &l.request
	r.bytes, r.waited = n, false
	if r.granted == nil {
		r.lane, r.granted = &l.flight, make(chan int, 1)
	}
	c.scheduler.enqueue(r)
	c.dispatch()
	c.mu.Unlock()
	select {
	case granted := <-r.granted:
		return cmp.Or(granted, n)
	case <-c.Context().Done():
		l.close()
		return n
	}
}

// Cancel implements [transport.SendLane].
func (l *Lane) Cancel() {
	l.SendLane.Cancel()
	l.close()
}

// close frees the lane's share of the window and of the budget.
func (l *Lane) close() {
	c := l.c
	c.mu.Lock()
	if !l.closed {
		close(l.done)
	}
	l.closed = true
	flush := l.trim(0)
	delete(c.gate.lanes, l.ID())
	c.scheduler.remove(l.ID())
	c.dispatch()
	c.mu.Unlock()
	if flush {
		c.reporter.flush()
	}
}
