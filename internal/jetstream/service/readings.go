package service

import (
	"math"
	"time"

	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/consumer"
)

// A replica that has restarted or got a snapshot continues the stream's clock from the last time in
// its state. So the leader logs a reading now and then while anything waits on that clock: a
// message's expiry, a message id or an acknowledgement. A last reading follows the end of the wait.
// Pauses end by the wall clock, and need none.

// ackReading is the reading that the consumers need. Zero means none.
type ackReading struct {
	since int64 // when the first of them began to wait after the last reading
	due   int64 // their earliest deadline
}

// nextWithReadings returns the earlier of a replicated stream's next expiry and its next reading.
func (e *Expiry) nextWithReadings(expiry int64, expires bool) (int64, bool) {
	m, at := e.r.Machine, int64(math.MaxInt64)
	logged, _ := m.Told()
	if expires {
		at = min(expiry, clock.NextReading(logged, expiry))
	}
	if steady, _ := m.Window(); steady != 0 {
		// The state also keeps the time of the newest id.
		newest, window := steady-int64(e.r.Steady), int64(min(m.Config().Duplicates, century))
		if since := max(logged, newest); since-newest < window {
			at = min(at, clock.NextReading(since, since+window))
		}
	}
	if e.acks.due != 0 {
		at = min(at, clock.NextReading(e.acks.since, e.acks.due))
	}
	return at, at != math.MaxInt64
}

// century stands for any longer wait, whose end could overflow.
const century = 100 * 365 * 24 * time.Hour

// awaitAcks plans a reading if a live consumer waits for an acknowledgement. The wait counts from
// since, or from now if that is 0. The caller holds the lock, and calls schedule afterwards.
func (e *Expiry) awaitAcks(c *consumer.Machine, since int64) {
	if !e.r.Replicated || !c.Durable() {
		return
	}
	switch due := c.NextRedelivery(); {
	case due == 0:
	case e.acks.due != 0:
		e.acks.due = min(e.acks.due, due)
	case since != 0:
		e.acks = ackReading{since, due}
	default:
		e.acks = ackReading{e.env.Clock.Moment().UnixNano(), due}
	}
}

// planReading plans the consumers' next reading, when a term begins and after each reading. The
// caller holds the lock.
func (d *Delivery) planReading() {
	if !d.r.Replicated {
		return
	}
	logged, _ := d.r.Machine.Told()
	for _, c := range d.consumers {
		d.expiry.awaitAcks(c.m, max(logged, 1))
	}
}

// dropReading cancels the consumers' reading once it is due, if all their messages are
// acknowledged. So a consumer that keeps up causes none. The caller holds the lock.
func (d *Delivery) dropReading() {
	r := &d.expiry.acks
	if r.due == 0 || d.env.Clock.Moment().UnixNano() < clock.NextReading(r.since, r.due) {
		return
	}
	for _, c := range d.consumers {
		if c.m.Durable() && c.m.AwaitsAcks() {
			return
		}
	}
	*r = ackReading{}
}
