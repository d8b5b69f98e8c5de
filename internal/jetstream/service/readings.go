package service

import (
	"math"
	"time"

	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/consumer"
)

// After a restart or a snapshot, a replica continues the stream's clock from the last time saved in
// its state. So the leader periodically writes the current time to the log, which is called a
// reading. It does that while anything waits for the clock: a message expiry, a schedule, the
// duplicate window or an ack wait. It writes a final reading after the wait ends. Consumer pauses use
// the wall clock and need no readings.

// ackReading decides when the leader must next write the current time to the log, so that running
// ack waits can continue correctly after a restart or a leader change. The zero value means that no
// ack wait needs that.
type ackReading struct {
	since int64 // start of the first ack wait since the time was last written to the log
	due   int64 // earliest end of an ack wait
}

// nextWithReadings returns when a replicated stream needs its next Expire command. That is when the
// next message expires, or earlier if the leader has to write the current time to the log before
// then.
func (e *Expiry) nextWithReadings(expiry int64, expires bool) (int64, bool) {
	m, at := e.r.Machine, int64(math.MaxInt64)
	logged, _ := m.LastClock()
	if expires {
		at = min(expiry, clock.NextReading(logged, expiry))
	}
	if _, due := m.Schedules().NextFiring(); due != math.MaxInt64 {
		at = min(at, clock.NextReading(logged, due))
	}
	if steady, _ := m.Window(); steady != 0 {
		// The stream's state also holds the time of the newest message ID. A replica can continue
		// its clock from that time just as from one that an Expire record has saved.
		newest, window := steady-int64(e.r.Steady), int64(min(m.DuplicateWindow(), century))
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

// awaitAcks schedules a log record of the current time if the consumer c waits for an
// acknowledgement, so that a new leader can continue the ack wait. The parameter since is when the
// wait began; 0 means now. The caller holds the lock, and calls schedule afterwards.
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

// planReading decides when the consumers' ack waits next require a log record of the current time.
// It runs when a leadership term begins and after each such record. The caller holds the lock.
func (d *Delivery) planReading() {
	if !d.r.Replicated {
		return
	}
	logged, _ := d.r.Machine.LastClock()
	for _, c := range d.consumers {
		d.expiry.awaitAcks(c.m, max(logged, 1))
	}
}

// dropReading cancels the log record of the current time that was scheduled for ack waits, if all
// delivered messages have been acknowledged meanwhile. So a consumer that keeps up causes no such
// records. The caller holds the lock.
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
