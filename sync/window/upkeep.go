package window

import (
	"context"
	"time"

	"petiole/sync/carrier"
)

// Control frames never wait in the window. Those that clients can cause at will, such as changes of
// interest, are therefore paced before they are written.

const (
	upkeepRate  = 1 // bytes per second in each direction, while the monthly budget is used up
	upkeepShare = 4 // otherwise they get one part in so many of the rate
	upkeepBurst = 2 // seconds of the rate that may be saved up for them
)

// upkeep is the token bucket of these frames. It is guarded by Conn.mu.
type upkeep struct {
	debt    float64
	at      time.Time
	timer   *time.Timer
	waiting bool // the timer runs
}

// settle pays off the debt, and returns the time until none is left.
func (u *upkeep) settle(now time.Time, l Limits) time.Duration {
	rate, burst := float64(l.Rate)/upkeepShare, float64(l.Rate)*upkeepBurst
	if l.Stopped.Has(carrier.UrgencyLive) {
		rate, burst = upkeepRate, 0
	}
	if rate == 0 {
		u.debt = 0
		return 0
	}
	u.debt, u.at = max(u.debt-rate*now.Sub(u.at).Seconds(), -burst), now
	return time.Duration(max(u.debt, 0) / rate * float64(time.Second))
}

// Postponed reports whether paced control frames have to wait. The connection then asks for a write
// to the control lane when they may pass.
func (c *Conn) Postponed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	u := &c.upkeep
	wait := u.settle(time.Now(), c.limits)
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

// Charge records that paced control frames of n bytes are written.
func (c *Conn) Charge(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.upkeep.settle(time.Now(), c.limits)
	c.upkeep.debt += float64(n + pieceOverhead)
}
