package service

import (
	"bytes"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// sink is the consumer.Sink of a consumer that serves clients: it sends the deliveries and proposes
// the log records. Its methods run under the replica's lock.
type sink struct {
	d     *Delivery
	entry *liveConsumer
}

// stopped reports whether this replica of a replicated stream has found damage in its file. The
// consumer may then have skipped a message that another replica has, so clients must not see later
// messages.
func (k *sink) stopped() bool { return k.d.r.Replicated && k.d.r.Damage() != nil }

func (k *sink) Deliver(subject string, reply []byte, m *storage.Message) {
	if k.stopped() {
		return
	}
	if o := k.entry.outbox; o == nil || !o.addDelivery(subject, reply, m) {
		k.d.pub.Deliver(subject, m.Subject, reply, m.Header, m.Data)
		k.d.flushEarly()
	}
}

// flushEarly counts a delivery, and sends the first ones of a long run. The client then works while the
// consumer reads the rest. The parts grow, because each costs a system call.
func (d *Delivery) flushEarly() {
	d.run++
	switch d.run {
	case 48, 192:
		d.pub.Flush()
	}
}

// Withhold makes the next deliveries of a replicated stream wait until their log record is applied.
// For an unreplicated stream it does nothing, so that stream delivers without waiting for its disk.
func (k *sink) Withhold() {
	c := k.entry
	if !k.d.r.Replicated || c.withheld != nil {
		return
	}
	if c.outbox == nil {
		c.outbox = &outbox{pub: k.d.acc.NewPublisher(), pull: !c.m.Config().Push()}
	}
	c.withheld = c.outbox.open()
}

func (k *sink) Status(subject, reply string, header []byte) {
	if o := k.entry.outbox; o == nil || !o.addStatus(subject, reply, header) {
		k.d.pub.Publish(subject, reply, header, nil)
	}
}

// Record proposes a consumer's record. If the log is full, it queues the record instead. Later
// records and their replies then queue after it.
func (k *sink) Record(cmd []byte, ackReply string) {
	c := k.entry
	if p := c.withheld; p != nil { // held-back deliveries wait for this record; this happens only with a replicated log, which always has room, so the record is never queued
		c.withheld = nil
		k.d.recordWithheld(cmd, c.outbox, p)
		return
	}
	if len(c.waiting) == 0 && !space.IsFull(k.d.record(cmd, ackReply)) {
		return // either the record was proposed, or the log has failed or closed, which is reported elsewhere
	}
	c.waiting = append(c.waiting, waitingRecord{bytes.Clone(cmd), ackReply})
	c.waitingBytes += len(cmd) + len(ackReply)
	k.d.arm(k.d.env.Clock.Moment().Add(space.Retry))
}

func (k *sink) Interest(subject string) bool { return k.d.acc.HasInterest(subject) }

func (k *sink) Listens(subject, group string) bool { return k.d.acc.Listens(subject, group) }

func (k *sink) Congested(subject string) bool {
	if k.d.env.Async.Full() || k.entry.backlogged() || k.entry.outbox.full() {
		return true
	}
	congested := k.d.pub.Congested(subject)
	if congested && !k.entry.draining {
		k.entry.draining = true
		go k.d.awaitDrain(k.entry, subject)
	}
	return congested
}

// awaitDrain wakes a consumer when its receiver has caught up. The consumer's timer covers its other receivers, and the
// causes that give no signal.
func (d *Delivery) awaitDrain(c *liveConsumer, subject string) {
	if c.probe == nil {
		c.probe = d.acc.NewPublisher()
	}
	c.probe.Await([]byte(subject), d.env.Life.Context().Done())
	drained := !c.probe.Congested(subject)
	d.r.Lock()
	defer d.r.Unlock()
	c.draining = false
	if drained {
		d.wakePump(c)
	}
}

func (k *sink) Advisory(subject string, a *api.ConsumerAdvisory) {
	if k.stopped() {
		return
	}
	k.d.acc.AnnounceBy(k.d.pub, a.Type, subject, a)
}

// Acked is called only for consumers whose state is not written to the log. The replica handles the
// acknowledgements of all others.
func (k *sink) Acked(seq uint64, _ bool) { k.d.unlogged = append(k.d.unlogged, seq) }

// waitingRecord is a record of a consumer that waits for room in the log.
type waitingRecord struct {
	cmd   []byte
	reply string // the subject that gets a response when the record is durable; may be empty
}

// MaxWaiting limits the total size in bytes of a consumer's records that wait for room in the log.
// At the limit, the consumer stops delivering and ignores acknowledgements.
const MaxWaiting = 1 << 20

func (c *liveConsumer) backlogged() bool { return c.waitingBytes >= MaxWaiting }

// unawaited is the tag of a consumer's record that removes no message, and gets no response. Without it, the end of each
// read from the client would sync the log. A crash repeats the deliveries whose acknowledgements were still waiting.
var unawaited = &ordering.Deferred{Delay: 20 * time.Millisecond}

// record proposes a consumer's record. The caller holds the lock.
func (d *Delivery) record(cmd []byte, ackReply string) error {
	var tag any
	switch {
	case ackReply != "":
		tag = &proposal.Ack{Reply: ackReply}
	case !d.r.Replicated && d.r.Config().Retention == api.LimitsPolicy:
		tag = unawaited
	}
	d.parts[0] = cmd
	err := d.order.ProposeLazy(d.r.Group, tag, d.parts[:]...)
	if err == nil && ackReply != "" {
		d.env.Order.Kick()
	}
	return err
}

// recordWithheld proposes the log record of the deliveries that are held back in p. The deliveries
// are sent when the record is applied, and dropped if the record is lost.
func (d *Delivery) recordWithheld(cmd []byte, o *outbox, p *outboxBatch) {
	tag := &proposal.Call{Done: func(res proposal.Result) { o.settle(p, res.Rejected == nil && res.Unknown == nil) }}
	if d.order.ProposeLazy(d.r.Group, tag, cmd) != nil {
		o.settle(p, false)
		return
	}
	d.env.Order.Kick()
}

// retryRecords proposes the consumer records that were queued because the log was full. The caller
// holds the lock.
func (d *Delivery) retryRecords() {
	for _, c := range d.consumers {
		n := 0
		for n < len(c.waiting) && !space.IsFull(d.record(c.waiting[n].cmd, c.waiting[n].reply)) {
			c.waitingBytes -= len(c.waiting[n].cmd) + len(c.waiting[n].reply)
			n++
		}
		c.waiting = slices.Delete(c.waiting, 0, n)
		if len(c.waiting) > 0 {
			d.arm(d.env.Clock.Moment().Add(space.Retry))
		} else {
			c.waiting = nil
		}
	}
}

// settleUnlogged proposes the removal of messages that were acknowledged by consumers whose state
// is not logged. The caller holds the lock and must not be inside a callback from a state machine.
func (d *Delivery) settleUnlogged() {
	for len(d.unlogged) > 0 {
		seqs := d.unlogged
		d.unlogged = nil
		for i, seq := range seqs {
			if !d.r.Consumers.Unwanted(seq) {
				continue
			}
			rec := (&command.Acked{Seq: seq}).AppendTo(nil)
			if d.r.Memory {
				if _, err := d.applyNow(rec); err != nil {
					d.env.Life.Fail(err)
					return
				}
				continue
			}
			if err := d.order.ProposeLazy(d.r.Group, nil, rec); space.IsFull(err) {
				d.unlogged = seqs[i:] // the log is full; the timer retries the remaining ones
				d.arm(d.env.Clock.Moment().Add(space.Retry))
				return
			} // any other error is a failure of the log, which is reported elsewhere
		}
	}
}

// Backlog returns how much work waits for space in the log. size is the total size in bytes of the
// consumers' queued records. removals is the number of acknowledged messages whose removal is not
// proposed yet.
func (d *Delivery) Backlog() (size, removals int) {
	d.r.Lock()
	defer d.r.Unlock()
	for _, c := range d.consumers {
		size += c.waitingBytes
	}
	return size, len(d.unlogged)
}
