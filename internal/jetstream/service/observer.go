package service

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/replica"
	"petiole/storage"
)

// NotifyEach is the largest number of consumers that a stream notifies individually of every stored
// message. With more consumers, new messages are counted once per filter instead (see tallies),
// because the notifications would delay all streams.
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
	d.removals = true
	for _, c := range d.consumers {
		c.m.MsgRemoved(seq, subject)
	}
}

// Purged implements [replica.Observer].
func (d *Delivery) Purged() {
	d.removals = true
	d.tallies.flush()
	last := d.r.Store.State().Last
	for _, c := range d.consumers {
		c.m.MsgsPurged() // this also recounts the consumer's undelivered messages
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
	d.removals = true
	for _, c := range d.consumers {
		c.m.RangeRemoved(name, span)
	}
}

// ConsumerAdded implements [replica.Observer].
func (d *Delivery) ConsumerAdded(applied *replica.Consumer) {
	d.tallies.flush() // count the latest messages first: the new consumer's pending count includes them, so it must be notified if they are removed
	d.crossNotifyEach()
	c := &liveConsumer{}
	c.m = applied.Fork(&sink{d, c})
	d.consumers[c.m.Name()] = c
	d.hasConsumers.Store(true)
	c.m.DeferCounts(func(f storage.Filter, from uint64) bool { return d.deferCount(c, f, from) })
	c.m.Start(d.env.Clock.Moment())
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

// joinTally attaches a consumer to the counter of new messages that all consumers with the same
// filter share. The consumer's own count of undelivered messages must be up to date.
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
	d.hasConsumers.Store(len(d.consumers) > 0)
	delete(d.active, name)
	d.tallies.release(c.tally)
	d.crossNotifyEach()
}

// crossNotifyEach brings each consumer's count of undelivered messages up to date when the number
// of consumers is about to cross NotifyEach, where the way of counting changes. Otherwise each
// consumer would have to count all its undelivered messages again.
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

// settle is called after a batch of records has been applied and has left the stream in state st.
// It wakes the consumers if the stream's messages have changed. The caller holds the lock.
func (d *Delivery) settle(st storage.State) {
	d.tallies.flush()
	if d.removals {
		d.reportMissed()
	}
	if st != d.pumped { // if the stream's messages have not changed, the other consumers need not be woken
		d.pumped = st
		d.wakePump(nil)
	}
}

// reportMissed calls [Env.Missed] for the consumers that removals have overtaken. The caller holds the lock.
func (d *Delivery) reportMissed() {
	d.removals = false
	for name, c := range d.consumers {
		if n := c.m.TakeMissed(); n > 0 && d.env.Missed != nil && d.r.Machine.LogsExports() {
			d.env.Missed(d.r.ID, name, n)
		}
	}
}
