package priority

import (
	"context"
	"errors"
	"time"

	"petiole/sync/transport"
)

// Control frames never wait in the window. Those that do not follow from the traffic of a lane are
// therefore paced before they are written. Each class has its own token bucket, so none starves another.

// Class is a kind of paced control frames.
type Class uint8

// The classes of the upkeep.
const (
	Interest Class = iota // changes of subscriptions
	Reports               // the edge's reports for the fleet view
	Requests              // notices, requests and their responses
	classes
)

const (
	upkeepRate  = 1 // bytes per second of a class, while the monthly budget is used up
	upkeepShare = 4 // otherwise a class gets one part in so many of the rate
	upkeepBurst = 2 // seconds of the rate that a class may save up
)

// savings is what a class may save up under any limits, in bytes. So rare frames do not wait.
var savings = [classes]float64{Reports: 8000, Requests: 8000}

// ErrUpkeep says that a request would wait beyond its deadline.
var ErrUpkeep = errors.New("the link's budget has no room for further requests: try again later, or raise `monthly` or `rate`")

// upkeep is the token bucket of one class. It is guarded by Conn.mu.
type upkeep struct {
	debt    float64
	at      time.Time
	timer   *time.Timer
	waiting bool // the timer runs
}

// settleUpkeep pays off a class's debt, and returns the time until it may send. The caller holds mu.
func (c *Conn) settleUpkeep(class Class) time.Duration { return c.settleUpkeepTo(class, 1) }

// settleUpkeepTo is settleUpkeep for a sender that may use only a share of the savings.
func (c *Conn) settleUpkeepTo(class Class, share float64) time.Duration {
	u, now := &c.upkeep[class], time.Now()
	rate, burst := float64(c.limits.Rate)/upkeepShare, max(float64(c.limits.Rate)*upkeepBurst, savings[class])
	if c.limits.Stopped.Has(transport.UrgencyLive) {
		rate, burst = upkeepRate, savings[class]
	}
	if rate == 0 {
		u.debt = 0
		return 0
	}
	u.debt, u.at = max(u.debt-rate*now.Sub(u.at).Seconds(), 0), now
	return time.Duration(max(u.debt-share*burst, 0) / rate * float64(time.Second))
}

// Postponed reports whether the frames of a class have to wait. The connection then asks for a write
// to the control lane when they may pass.
func (c *Conn) Postponed(class Class) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	u := &c.upkeep[class]
	wait := c.settleUpkeep(class)
	switch {
	case wait == 0:
		return false
	case u.timer == nil:
		u.timer = time.AfterFunc(wait, func() {
			c.mu.Lock()
			u.waiting = false
			c.mu.Unlock()
			c.reporter.flush()
		})
		context.AfterFunc(c.Context(), func() { u.timer.Stop() })
	default:
		u.timer.Reset(wait)
	}
	u.waiting = true
	return true
}

// Charge records that n bytes of a class cross the link.
func (c *Conn) Charge(class Class, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.settleUpkeep(class)
	c.upkeep[class].debt += float64(n + pieceOverhead)
}

// AwaitTurn charges a request of n bytes, and waits until it may be written. It fails at once if that
// would be after ctx's deadline, so a flood of short-lived requests starves no patient one. A request
// without a deadline leaves half of the savings to those that have one.
func (c *Conn) AwaitTurn(ctx context.Context, n int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	deadline, hurried := ctx.Deadline()
	share := 0.5
	if hurried {
		share = 1
	}
	wait := c.settleUpkeepTo(Requests, share)
	if hurried && wait > 0 && time.Until(deadline) < wait {
		return ErrUpkeep
	}
	c.upkeep[Requests].debt += float64(n + pieceOverhead)
	for turn := time.Now().Add(wait); wait > 0 && ctx.Err() == nil && c.Context().Err() == nil; {
		changed := c.changes()
		c.mu.Unlock()
		select {
		case <-time.After(wait):
		case <-changed:
		case <-ctx.Done():
		case <-c.Context().Done():
		}
		c.mu.Lock()
		wait = min(time.Until(turn), c.settleUpkeepTo(Requests, share))
	}
	return context.Cause(ctx)
}
