package service

import (
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/replica"
	"petiole/storage"
)

// NotifyEach is the largest number of consumers that are each notified of every stored message.
// Above it, consumers share tallies, because the notifications would delay all streams.
const NotifyEach = 32

// Appended implements [replica.Observer].
func (d *Delivery) Appended(seq uint64, subject string) {
	if len(d.consumers) > NotifyEach {
		d.tallies.add(seq, subject)
		return
	}
	for _, c := range d.consumers {
		c.m.MsgAppended(seq, subject)
	}
}

// Removed implements [replica.Observer].
func (d *Delivery) Removed(seq uint64, subject string) {
	if d.tallies.remove(seq, subject) {
		return
	}
	for _, c := range d.consumers {
		c.m.MsgRemoved(seq, subject)
	}
}

// Purged implements [replica.Observer].
func (d *Delivery) Purged() {
	d.tallies.flush()
	last := d.r.Store.State().Last
	for _, c := range d.consumers {
		c.m.MsgsPurged() // recounts the backlog
		c.markCounted(last)
	}
}

// RangeRemoving implements [replica.Observer].
func (d *Delivery) RangeRemoving(name string, span storage.Span) {
	d.tallies.flush()
	for _, c := range d.consumers {
		d.tallies.catchUp(c)
		c.m.RangeRemoving(name, span)
	}
}

// RangeRemoved implements [replica.Observer].
func (d *Delivery) RangeRemoved(name string, span storage.Span) {
	for _, c := range d.consumers {
		c.m.RangeRemoved(name, span)
	}
}

// ConsumerAdded implements [replica.Observer].
func (d *Delivery) ConsumerAdded(applied *replica.Consumer) {
	d.tallies.flush() // the new consumer counts these messages, so it must be told of their removal
	d.crossNotifyEach()
	c := &liveConsumer{}
	c.m = applied.Fork(&sink{d, c})
	d.consumers[c.m.Name()] = c
	c.m.StartFrom(d.r.Consumers.Backlog(), d.env.Clock.Moment())
	d.joinTally(c)
	if !d.pumping {
		d.pumping = true
		d.env.Life.Go(d.pump)
	}
	d.resume(c)
}

// ConsumerUpdated implements [replica.Observer].
func (d *Delivery) ConsumerUpdated(name string, cfg *api.ConsumerConfig) {
	c := d.consumers[name]
	d.tallies.flush()
	d.tallies.catchUp(c)
	d.tallies.release(c.tally)
	c.m.Update(d.env.Clock.Moment(), cfg)
	d.joinTally(c)
	d.resume(c)
}

// joinTally gives a consumer the tally of its filter. Its pending count must be current.
func (d *Delivery) joinTally(c *liveConsumer) {
	c.tally = d.tallies.acquire(c.m.Filter())
	c.markCounted(d.r.Store.State().Last)
}

func (d *Delivery) resume(c *liveConsumer) {
	d.watchInterest(c)
	d.arm(c.m.Deadline())
	d.wakePump(c)
}

// ConsumerReset implements [replica.Observer].
func (d *Delivery) ConsumerReset(name string, cmd []byte) error {
	c := d.consumers[name]
	err := c.m.Apply(cmd)
	d.arm(c.m.Deadline())
	return err
}

// ConsumerDeleted implements [replica.Observer].
func (d *Delivery) ConsumerDeleted(name string) {
	c := d.consumers[name]
	c.deleted = true
	if c.cancel != nil {
		c.cancel()
	}
	c.m.Deleted()
	d.pub.Flush()
	delete(d.consumers, name)
	delete(d.active, name)
	d.tallies.release(c.tally)
	d.crossNotifyEach()
}

// crossNotifyEach updates all consumers' counts when they are about to start or stop using the
// tallies. Otherwise each would have to recount its whole backlog.
func (d *Delivery) crossNotifyEach() {
	if len(d.consumers) != NotifyEach {
		return
	}
	d.tallies.flush()
	last := d.r.Store.State().Last
	for _, c := range d.consumers {
		d.tallies.catchUp(c)
		c.markCounted(last)
	}
}

// ConsumerAdvanced implements [replica.Observer].
func (d *Delivery) ConsumerAdvanced(logged *consumer.Machine) {
	live := d.consumers[logged.Name()].m
	live.SyncFloor(logged)
	d.expiry.awaitAcks(live, 0)
}

// Expired implements [replica.Observer].
func (d *Delivery) Expired() func(*storage.Message) bool { return d.expiry.overdue() }

// reconfigure passes a change of the stream's configuration to the consumers. The caller holds the
// lock.
func (d *Delivery) reconfigure() {
	for _, c := range d.consumers {
		c.m.StreamUpdated()
	}
	d.wakePump(nil)
}

// settle ends a run of records that left the stream in state st. The caller holds the lock.
func (d *Delivery) settle(st storage.State) {
	d.tallies.flush()
	if st != d.pumped { // consumer records alone do not require waking the other consumers
		d.pumped = st
		d.wakePump(nil)
	}
}

// recount refreshes the pending counts during a long removal. It uses at most 2 % of the time, and
// does nothing above NotifyEach consumers. The caller holds the lock.
func (d *Delivery) recount() {
	if len(d.consumers) > NotifyEach || time.Since(d.countedAt) < 50*d.countTime {
		return
	}
	began := time.Now()
	for _, c := range d.consumers {
		c.m.Recount()
	}
	d.countedAt = time.Now()
	d.countTime = d.countedAt.Sub(began)
}
