package service

import (
	"math"
	"time"

	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/consumer"
)

// After a restart or a snapshot, a replica continues the stream's clock from the last time in its
// state. So the leader periodically logs a clock reading while anything depends on that clock: a
// message expiry, the duplicate window or an ack wait. It logs a final reading after the wait ends.
// Consumer pauses use the wall clock and need no readings.

// ackReading decides when the leader must next log the time for the sake of running ack waits. The
// zero value means that no ack wait needs that.
type ackReading struct {
	since int64 // start of the first ack wait since the time was last logged
	due   int64 // earliest end of an ack wait
}

// nextWithReadings returns when a replicated stream needs its next Expire command: at the next
// expiry, or earlier if the leader has to log the time before then.
func (e *Expiry) nextWithReadings(expiry int64, expires bool) (int64, bool) {
	m, at := e.r.Machine, int64(math.MaxInt64)
	logged, _ := m.LastClock()
	if expires {
		at = min(expiry, clock.NextReading(logged, expiry))
	}
	if steady, _ := m.Window(); steady != 0 {
		// The time of the newest message ID is part of the stream's state too, so it counts as a
		// logged time.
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

// century caps a duration, so that adding it to a time cannot overflow.
const century = 100 * 365 * 24 * time.Hour

// awaitAcks makes the leader log the time later if a consumer waits for an acknowledgement, so that
// a new leader can continue the ack wait. The wait counts from since, or from now if that is 0. The
// caller holds the lock, and calls schedule afterwards.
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

// planReading decides when the time must next be logged for the consumers' ack waits. It runs when
// a term begins and after each logged time. The caller holds the lock.
func (d *Delivery) planReading() {
	if !d.r.Replicated {
		return
	}
	logged, _ := d.r.Machine.LastClock()
	for _, c := range d.consumers {
		d.expiry.awaitAcks(c.m, max(logged, 1))
	}
}

// dropReading cancels a due record of the time if all consumers' messages have been acknowledged
// meanwhile. So a consumer that keeps up causes no such records. The caller holds the lock.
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
