package service

import (
	"bytes"
	"time"
	"unsafe"

	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
)

// Pull takes a pull request. It reports whether the consumer is served here.
func (d *Delivery) Pull(name string, m *broker.Msg) bool {
	d.r.Lock()
	c := d.served(name)
	d.r.Unlock()
	if c == nil || len(m.Reply) == 0 {
		return c != nil
	}
	reply, data := m.Reply, m.Data
	m.Later(func() { // the client may be about to unsubscribe
		d.r.Lock()
		defer d.r.Unlock()
		if !d.redirect(string(reply)) && !c.deleted {
			d.input(c, func(now time.Time) { c.m.Next(now, string(reply), data) })
		}
	})
	return true
}

// served returns a consumer, or nil once the service has resigned. The caller holds the lock.
func (d *Delivery) served(name string) *liveConsumer {
	if d.resigned() {
		return nil
	}
	return d.consumers[name]
}

// redirect sends a pull request to the next leader if the service has resigned since it came, and
// reports that. The caller holds the lock.
func (d *Delivery) redirect(reply string) bool {
	if d.resigned() && reply != "" {
		d.pub.Publish(reply, "", []byte("NATS/1.0 409 Leadership Change\r\n\r\n"), nil)
		d.pub.Flush()
	}
	return d.resigned()
}

// Ack takes an acknowledgement. It reports whether it is meant for this consumer.
func (d *Delivery) Ack(name string, ref consumer.AckRef, m *broker.Msg) bool {
	data, reply := m.Data, string(m.Reply)
	c, later := d.tryAck(name, ref, m, reply)
	if later {
		m.Later(func() {
			d.r.Lock()
			defer d.r.Unlock()
			if !d.redirect(reply) {
				d.ack(c, ref, data, reply)
			}
		})
	}
	if d.r.Replicated && d.acks.Add(1)%64 == 0 && d.env.Order.Backlog() > ackBacklog {
		_ = d.env.Order.Commit() // it fails when the term ends
	}
	return c != nil
}

// ackBacklog is the number of a replicated stream's unapplied commands at which acknowledging
// clients wait. Their proposals are lazy, so nothing else holds them back.
const ackBacklog = 16 << 10

// tryAck finds the consumer and acknowledges, unless m is also a pull request.
func (d *Delivery) tryAck(name string, ref consumer.AckRef, m *broker.Msg, reply string) (c *liveConsumer, later bool) {
	d.r.Lock()
	defer d.r.Unlock()
	c = d.served(name)
	if c == nil || c.m.Config().AckPolicy == api.AckNone || d.ambiguous(m) && !d.matches(c, ref) {
		return nil, false
	}
	if bytes.HasPrefix(m.Data, []byte("+NXT")) {
		return c, true
	}
	d.ack(c, ref, m.Data, reply)
	return c, false
}

// ambiguous reports whether the acknowledgement may be for another account or server, whose
// stream and consumer can have the same names.
func (d *Delivery) ambiguous(m *broker.Msg) bool {
	return d.acc.Clustered() && !d.r.Replicated || m.Client != nil && m.Client.Account != d.acc.Name() || d.acc.Asks(unsafe.String(unsafe.SliceData(m.Subject), len(m.Subject)))
}

// matches compares an acknowledgement's timestamp with the stored message. An explicit
// acknowledgement of a removed message is harmless and matches. The caller holds the lock.
func (d *Delivery) matches(c *liveConsumer, ref consumer.AckRef) bool {
	m, err := d.r.Store.Load(ref.Seq)
	if err != nil {
		return c.m.Config().AckPolicy == api.AckExplicit
	}
	return m.Time == ref.Time
}

// ack hands an acknowledgement to a consumer. The caller holds the lock.
func (d *Delivery) ack(c *liveConsumer, ref consumer.AckRef, data []byte, reply string) {
	if !c.deleted && !c.backlogged() {
		d.input(c, func(now time.Time) { c.m.Ack(now, ref, data, reply) })
	}
}

// FlowReply takes a client's answer to flow control.
func (d *Delivery) FlowReply(name, subject string) {
	if c := d.consumer(name); c != nil {
		d.withConsumer(c, func(now time.Time) { c.m.FlowReply(now, subject) })
	}
}

// Unpin releases the pinned client of a priority group.
func (d *Delivery) Unpin(name, group string) (refused *api.Error) {
	c := d.consumer(name)
	if c == nil {
		return api.ErrConsumerNotFound
	}
	d.withConsumer(c, func(now time.Time) { refused = c.m.Unpin(now, group) })
	return refused
}
