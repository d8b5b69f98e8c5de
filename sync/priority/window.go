// Package priority keeps urgent messages from waiting behind bulk data, on any transport.
//
// A transport's priorities order only what it has not sent yet. They cannot reorder a socket's buffer,
// a proxy or a modem's queue, which may hold a minute of a slow line. So a [Conn] bounds the bytes
// that have left and that the peer has not read. It also enforces the edge's [Limits].
//
//	window.go      the connection
//	lane.go        its writers' waits
//	gate.go        the monthly budget, which every write to a lane passes
//	pack.go        when a lane uses zstd
//	upkeep.go      the pace of control frames
//	reporter.go    the reading end's reports
//
// The decisions have no I/O: scheduler.go (who writes next), flight.go (a lane's unread bytes),
// size.go (the window's size) and bucket.go (the rate).
package priority

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"petiole/sync/frame"
	"petiole/sync/transport"
)

// Conn is a connection whose one-way lanes share a window and a rate. Until it gets either, it
// passes each write on unchanged and sends nothing of its own.
type Conn struct {
	transport.Conn
	reporter reporter
	writers  atomic.Int32 // the writes to lanes that have passed the gate, and not returned

	mu        sync.Mutex
	scheduler scheduler
	timer     *time.Timer // calls dispatch while writers wait
	gate      gate
	upkeep    [classes]upkeep
	limits    Limits
	retries   uint64        // rises when a refused reservation has come to fit
	edge      bool          // this end sets the limits
	changed   chan struct{} // closed when limits change; nil if no caller waits for that
	onStops   func()        // see OnStops
	wanted    bool          // this edge wants the window
	agreed    bool          // the hub has sent its welcome; set only at an edge
	carried   bool          // a lane of high priority has passed the gate
	announced frame.Window  // what this edge has last sent to the hub
}

// New wraps a connection. After a call of flush, the caller must soon pass the result of
// [Conn.AppendPending] to the control lane.
func New(conn transport.Conn, flush func()) *Conn {
	now := time.Now()
	return &Conn{Conn: conn, reporter: reporter{flush: flush, epoch: now}, scheduler: scheduler{size: newSize(now)}}
}

// Enable turns the window on, in both directions and for the rest of the connection. That takes
// effect with the next [Conn.AppendPending]. Only an edge's session calls it.
func (c *Conn) Enable() { c.update(func() { c.wanted = true }) }

// Agree records that the hub has sent its welcome, and takes announcements from now on. Only an edge calls it.
func (c *Conn) Agree() { c.update(func() { c.agreed = true }) }

// SetLimits replaces the limits. Only an edge calls it.
func (c *Conn) SetLimits(l Limits) {
	c.update(func() {
		c.edge = true
		c.setLimits(l)
	})
}

// update makes a change at an edge, and announces the result to the hub.
func (c *Conn) update(change func()) {
	c.mu.Lock()
	change()
	c.dispatch()
	announce := c.announcement() != c.announced
	c.mu.Unlock()
	if announce {
		c.reporter.flush()
	}
}

// announcement returns what the hub has to know. The caller holds mu.
func (c *Conn) announcement() frame.Window {
	if !c.agreed {
		return frame.Window{}
	}
	return frame.Window{On: c.wanted, Rate: c.limits.Rate, Stopped: uint8(c.limits.Stopped), Allowance: c.limits.Allowance, Retries: c.retries}
}

// setLimits applies new limits. The caller holds mu.
func (c *Conn) setLimits(l Limits) {
	if l == c.limits {
		return
	}
	if l.Stopped.Has(transport.UrgencyLive) != c.limits.Stopped.Has(transport.UrgencyLive) {
		for i := range c.upkeep { // a debt from the time of the rate would take hours to pay
			c.upkeep[i].debt = 0
		}
	}
	if l.Stopped != c.limits.Stopped && c.onStops != nil {
		go c.onStops()
	}
	c.limits = l
	c.scheduler.bucket.setRate(time.Now(), c.Stats().WireSent(), l.Rate)
	c.wake()
}

// OnStops makes each change of [Limits.Stopped] call fn, on a goroutine of its own.
func (c *Conn) OnStops(fn func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.onStops = fn
}

// Limits returns the current limits. At a hub they are those that the edge has announced.
func (c *Conn) Limits() Limits {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.limits
}

// Throttled reports whether a writer waits for the rate.
func (c *Conn) Throttled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.scheduler.waiting) > 0 && c.scheduler.bucket.wait() > 0
}

// Backlogged reports whether a writer waits for the line, and not for the rate or the budget.
func (c *Conn) Backlogged() bool { return c.writers.Load() > 0 && !c.Throttled() }

// Stalled reports whether the peer has left bytes of a lane unread for seconds. Either its reader waits,
// or the bytes do not arrive.
func (c *Conn) Stalled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.scheduler.lanes {
		if f.unread() >= step && time.Since(f.progress) > stallAfter {
			return true
		}
	}
	return false
}

// Advanced reports whether the peer has read from a bulk lane within d. On a slow line one batch takes
// many seconds.
func (c *Conn) Advanced(d time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.scheduler.lanes {
		if f.urgency >= transport.UrgencyBulkHigh && time.Since(f.progress) <= d {
			return true
		}
	}
	return false
}

// PerSecond estimates the bytes that the lanes can send in a second. It returns 0 if the
// connection has neither a window nor a rate.
func (c *Conn) PerSecond() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	rate := int(min(c.limits.Rate, maxWindow))
	if !c.scheduler.on {
		return rate
	}
	return max(min(c.scheduler.size.perSecond(), cmp.Or(rate, maxWindow)), 1)
}

// AppendPending appends the control frames that are due. Call it before each write to the control
// lane.
func (c *Conn) AppendPending(dst []byte) []byte {
	c.mu.Lock()
	if w := c.announcement(); w != c.announced {
		c.announced, dst = w, w.Append(dst)
		c.turnOn(w.On)
	}
	dst, c.gate.pending = append(dst, c.gate.pending...), nil
	c.settle(time.Now()) // otherwise the idle time before this write would pay for it
	c.mu.Unlock()
	return c.reporter.appendDue(dst)
}

// turnOn starts to apply the window and to send reports, if on is set. The caller holds mu.
func (c *Conn) turnOn(on bool) {
	if on {
		c.scheduler.on = true
		c.reporter.enable()
	}
}

// OnWindow handles a frame of [frame.TypeWindow] at a hub.
func (c *Conn) OnWindow(content []byte) error {
	w, err := frame.DecodeWindow(content)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.turnOn(w.On)
	c.setLimits(Limits{Rate: w.Rate, Stopped: Set(w.Stopped), Allowance: w.Allowance})
	if w.Retries != c.retries {
		c.retries = w.Retries
		c.wake()
	}
	c.dispatch()
	return nil
}

// OnSeen handles a frame of [frame.TypeSeen].
func (c *Conn) OnSeen(content []byte) error {
	report, err := frame.DecodeSeen(content)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.scheduler.size.repair = c.Stats().Repair
	c.scheduler.seen(time.Now(), &report)
	c.dispatch()
	return nil
}

// settle brings the token bucket up to date. The caller holds mu.
func (c *Conn) settle(now time.Time) {
	if c.limits.Rate > 0 {
		c.scheduler.bucket.settle(now, c.Stats().WireSent())
	}
}

// dispatch wakes the writers that may go on, and sets the timer for the others. The caller holds mu.
func (c *Conn) dispatch() {
	var again time.Duration
	if len(c.scheduler.waiting) > 0 {
		now := time.Now()
		c.settle(now)
		again = c.scheduler.dispatch(now, c.Stats().RTT)
	}
	switch {
	case again > 0 && c.timer == nil:
		c.timer = time.AfterFunc(again, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.dispatch()
		})
	case again > 0:
		c.timer.Reset(again)
	case c.timer != nil:
		c.timer.Stop()
	}
}

// AcceptLane implements [transport.Conn].
func (c *Conn) AcceptLane(ctx context.Context) (transport.ReceiveLane, error) {
	l, err := c.Conn.AcceptLane(ctx)
	if err != nil {
		return nil, err
	}
	return c.reporter.add(l), nil
}
