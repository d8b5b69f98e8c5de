package service

import (
	"bytes"
	"errors"
	"strconv"
	"time"
	"unsafe"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// Pull handles a pull request. It reports whether this node serves the consumer.
func (d *Delivery) Pull(name string, m *broker.Msg) bool {
	d.r.Lock()
	c := d.served(name)
	var serve func()
	if c != nil && len(m.Reply) > 0 {
		serve = d.request(c, string(m.Reply), m.Data)
	}
	d.r.Unlock()
	if serve != nil {
		m.Later(serve)
	}
	return c != nil
}

// request accepts a pull request, and returns the function serve, which delivers its messages. The
// caller holds the lock and must pass serve to [broker.Msg.Later]. Delivery is deferred because the
// client's next command may be an unsubscribe or a request with a higher priority.
func (d *Delivery) request(c *liveConsumer, reply string, data []byte) (serve func()) {
	if c.m.Config().PriorityPolicy == api.PriorityPrioritized && !d.closed {
		d.tallies.catchUp(c)
		c.m.Next(d.env.Clock.Moment(), reply, data)
		d.pub.Flush()
		return func() { // only wake the delivery goroutine, because Msg.Later runs this function at once for a request from another node
			d.r.Lock()
			defer d.r.Unlock()
			d.wakePump(c)
		}
	}
	return func() {
		d.r.Lock()
		defer d.r.Unlock()
		if !d.redirect(reply) && !c.deleted {
			d.input(c, func(now time.Time) { c.m.Next(now, reply, data) })
		}
	}
}

// served returns the named consumer, or nil during and after a leadership transfer. The caller
// holds the lock.
func (d *Delivery) served(name string) *liveConsumer {
	if d.paused || d.resigned() {
		return nil
	}
	return d.consumers[name]
}

// leadershipChange is the status that makes a client repeat its pull request.
var leadershipChange = []byte("NATS/1.0 409 Leadership Change\r\n\r\n")

// redirect reports whether this node has given up the stream's leadership. If so, it tells the
// client to repeat its pull request at the next leader. The caller holds the lock.
func (d *Delivery) redirect(reply string) bool {
	if d.resigned() && reply != "" {
		d.pub.Publish(reply, "", leadershipChange, nil)
		d.pub.Flush()
	}
	return d.resigned()
}

// Ack handles an acknowledgement. It reports whether the acknowledgement belongs to this consumer.
func (d *Delivery) Ack(name string, ref consumer.AckRef, m *broker.Msg) bool {
	c, serve := d.tryAck(name, ref, m)
	if serve != nil {
		m.Later(serve)
	}
	if d.r.Replicated && d.acks.Add(1)%64 == 0 && d.env.Order.Backlog() > ackBacklog {
		_ = d.env.Order.Commit() // the error can be ignored: Commit fails only when the leadership term ends
	}
	return c != nil
}

// ackBacklog is the number of a replicated stream's unapplied commands above which a client that
// sends an acknowledgement is made to wait. Proposing an acknowledgement never blocks, so nothing
// else slows these clients down.
const ackBacklog = 16 << 10

// tryAck finds the consumer and applies the acknowledgement. If m is also a pull request (+NXT),
// the caller must pass serve to [broker.Msg.Later].
func (d *Delivery) tryAck(name string, ref consumer.AckRef, m *broker.Msg) (c *liveConsumer, serve func()) {
	d.r.Lock()
	defer d.r.Unlock()
	c = d.served(name)
	if c == nil || c.m.Config().AckPolicy == api.AckNone || (ref.ViaLeaf || d.ambiguous(m) || mayBeOutdated(c, ref)) && !d.matches(c, ref) {
		return nil, nil
	}
	if c.backlogged() {
		return c, nil
	}
	data, reply := m.Data, string(m.Reply)
	if next, pulls := bytes.CutPrefix(data, []byte("+NXT")); pulls {
		if !d.closed { // do not deliver yet: the new request must be checked against max_waiting while the others still wait
			d.tallies.catchUp(c)
			c.m.Ack(d.env.Clock.Moment(), ref, nil, "")
		}
		return c, d.request(c, reply, next)
	}
	d.input(c, func(now time.Time) { c.m.Ack(now, ref, data, reply) })
	return c, nil
}

// ambiguous reports whether the acknowledgement may be for another account or server, whose
// stream and consumer can have the same names.
func (d *Delivery) ambiguous(m *broker.Msg) bool {
	return d.acc.Clustered() && !d.r.Replicated || m.Client != nil && m.Client.Account != d.acc.Name() || d.acc.Asks(unsafe.String(unsafe.SliceData(m.Subject), len(m.Subject)))
}

// mayBeOutdated reports whether the acknowledgement may be from another term. A restore may have given its
// sequence to another message since, and a disk image leaves no sign of that. A subject that a script has
// made up, with a placeholder for the timestamp, is from no term.
func mayBeOutdated(c *liveConsumer, ref consumer.AckRef) bool {
	return ref.Time >= int64(time.Second) && !c.m.Awaits(ref)
}

// matches reports whether the timestamp in an acknowledgement's subject equals that of the stored
// message, which shows that the acknowledgement is for this stream. An explicit acknowledgement of
// a removed message is harmless, so it counts as a match. So is any that precedes the first
// message. Any other also acknowledges earlier messages, so it must fit its place in the stream and in
// the consumer. The caller holds the lock.
func (d *Delivery) matches(c *liveConsumer, ref consumer.AckRef) bool {
	store := d.r.Store
	if m, err := store.Load(ref.Seq); err == nil {
		return m.Time == ref.Time
	}
	if d.r.Config().MayReturn(c.m.Name(), ref.Seq, ref.Time) { // a confirmation would promise that it does not
		return false
	}
	if c.m.Config().AckPolicy == api.AckExplicit || ref.Seq < store.State().First {
		return true
	}
	if !c.m.MayHaveDelivered(ref) {
		return false
	}
	before, err := store.LoadLast(">", ref.Seq)
	if err != nil || before.Time > ref.Time {
		return false
	}
	after, err := store.LoadNext(storage.Filter{}, ref.Seq)
	if errors.Is(err, storage.ErrEOF) {
		return ref.Time <= store.State().LastTime
	}
	return err == nil && ref.Time <= after.Time
}

// FlowReply handles a client's flow control response.
func (d *Delivery) FlowReply(name string, m *broker.Msg) {
	value, _ := wire.HeaderValue(m.Header, api.HeaderLastStream)
	through, err := strconv.ParseUint(string(value), 10, 64)
	if err != nil {
		through = 0
	}
	d.r.Lock()
	defer d.r.Unlock()
	c := d.consumers[name]
	if c == nil || c.m.Config().AckPolicy == api.AckFlowControl && (d.served(name) == nil || c.backlogged()) {
		return // no acknowledgement can be written to the log now; the next heartbeat asks the client for it again
	}
	d.input(c, func(now time.Time) { c.m.FlowReply(now, string(m.Subject), through) })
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
