package service

import (
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/replica"
	"petiole/storage"
)

// NotifyEach is the number of consumers up to which each hears of every stored message. More
// consumers get one summary per run of records, or they would delay all streams.
const NotifyEach = 32

// appended summarizes stored messages that the consumers have not heard of.
type appended struct {
	first, last uint64 // sequences; 0: nothing
	by          []consumer.Appended
	index       map[string]int // in by
}

func (a *appended) add(subject string, n int64) {
	i, ok := a.index[subject]
	if !ok {
		if a.index == nil {
			a.index = map[string]int{}
		}
		i = len(a.by)
		a.index[subject] = i
		a.by = append(a.by, consumer.Appended{Subject: subject})
	}
	a.by[i].N += n
}

func (a *appended) clear() {
	a.first, a.last, a.by = 0, 0, a.by[:0]
	clear(a.index)
}

// Appended implements [replica.Observer].
func (d *Delivery) Appended(seq uint64, subject string) {
	if len(d.consumers) > NotifyEach {
		if d.appended.first == 0 {
			d.appended.first = seq
		}
		d.appended.last = seq
		d.appended.add(subject, 1)
		return
	}
	for _, c := range d.consumers {
		c.m.MsgAppended(seq, subject)
	}
}

// flushAppended passes the summary to the consumers.
func (d *Delivery) flushAppended() {
	if a := &d.appended; a.first != 0 {
		for _, c := range d.consumers {
			c.m.MsgsAppended(a.first, a.last, a.by)
		}
		a.clear()
	}
}

// Removed implements [replica.Observer].
func (d *Delivery) Removed(seq uint64, subject string) {
	if first := d.appended.first; first != 0 && seq >= first {
		d.appended.add(subject, -1)
		return
	}
	for _, c := range d.consumers {
		c.m.MsgRemoved(seq, subject)
	}
}

// Purged implements [replica.Observer].
func (d *Delivery) Purged() {
	d.appended.clear() // the consumers count again
	for _, c := range d.consumers {
		c.m.MsgsPurged()
	}
}

// ConsumerAdded implements [replica.Observer].
func (d *Delivery) ConsumerAdded(applied *replica.Consumer) {
	d.flushAppended() // the new consumer sees these messages, and must hear of their removal
	c := &liveConsumer{}
	c.m = applied.Fork(&sink{d, c})
	d.consumers[c.m.Name()] = c
	c.m.Start(d.env.Clock.Moment())
	if !d.pumping {
		d.pumping = true
		d.env.Life.Go(d.pump)
	}
	d.resume(c)
}

// ConsumerUpdated implements [replica.Observer].
func (d *Delivery) ConsumerUpdated(name string, cfg *api.ConsumerConfig) {
	c := d.consumers[name]
	c.m.Update(d.env.Clock.Moment(), cfg)
	d.resume(c)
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
}

// ConsumerAdvanced implements [replica.Observer].
func (d *Delivery) ConsumerAdvanced(logged *consumer.Machine) {
	d.consumers[logged.Name()].m.SyncFloor(logged)
}

// Expired implements [replica.Observer].
func (d *Delivery) Expired() func(*storage.Message) bool { return d.expiry.overdue() }

// reconfigure follows a change of the stream's configuration. The caller holds the lock.
func (d *Delivery) reconfigure() {
	for _, c := range d.consumers {
		c.m.StreamUpdated()
	}
	d.wakePump(nil)
}

// settle ends a run of records that left the stream in state st. The caller holds the lock.
func (d *Delivery) settle(st storage.State) {
	d.flushAppended()
	if st != d.pumped { // one consumer's records do not concern the others
		d.pumped = st
		d.wakePump(nil)
	}
}

// recount refreshes the pending counts during a removal, in at most 2 % of the time and only for
// few consumers. The caller holds the lock.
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
