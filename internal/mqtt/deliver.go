package mqtt

import (
	"slices"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
)

// This file gives a client the messages that are being published. It runs on the publisher's
// goroutine. At QoS 0 it allocates nothing, and takes only the lock of the client's outbound queue.

// live is the message that one publisher is routing. Its receivers share the work of reading it, and
// the publisher's later messages reuse the buffers.
type live struct {
	message           // without the data
	hasTopic bool     // a topic maps to the subject
	kept     *message // the copy for receivers that need the message after the call, or nil
	head     []byte
	subIDs   []uint32
}

// keep returns a copy of the message that outlives the call of Deliver.
func (l *live) keep(d *broker.Delivery) *message {
	if l.kept == nil {
		l.kept = l.clone(d.Data)
	}
	return l.kept
}

// Deliver implements [broker.Protocol].
func (c *conn) Deliver(in *broker.Delivery, subs []*broker.ConnSubscription) bool {
	l, ok := in.Memo.(*live)
	if !ok {
		l = new(live)
		in.Memo = l
	}
	if in.First {
		l.kept = nil
		l.hasTopic = l.read(in.Subject, in.Reply, in.Header)
	}
	if !l.hasTopic {
		c.dropLiveWithoutTopic(in, subs)
		return subs[0].Queue() != "" // no other member could get it
	}

	d, wanted := delivery{message: &l.message}, false
	l.subIDs = l.subIDs[:0]
	for _, s := range subs {
		options, id := s.Owner.(*subscription).terms()
		if options.NoLocal() && in.Own() {
			continue
		}
		wanted = true
		d.qos = max(d.qos, min(options.QoS(), l.qos))
		if l.retain && options.RetainAsPublished() {
			d.retain = true
		}
		if id != 0 {
			l.subIDs = append(l.subIDs, id)
		}
	}
	d.subIDs = l.subIDs
	d.share = subs[0].Group()
	switch {
	case !wanted:
		return false
	case c.outbox.merger != nil && in.Position().Seq != 0:
		return c.outbox.merger.offer(in, l, d)
	case d.qos > 0 && c.persistent && in.Publication():
		return true // the session's queue delivers the message
	case c.persistent: // only the queue has packet identifiers
		d.qos = 0
	case d.qos > 0:
		c.srv.exposure.noteDelivery(in)
	}
	switch {
	case subs[0].Queue() != "" && l.qos > 0 && c.leavesInBacklog(in, &d):
		return false
	case subs[0].Queue() != "" && !c.fits(&d, len(in.Data)): // refuse it before it waits, so that another member gets it
		qos := d.qos
		in.IfUnclaimed(func() { c.dropTooLarge(l.topic, qos > 0) })
		return false
	case d.qos > 0 && subs[0].Queue() != "" && in.Publication(): // dispose would publish a stored message under another subject
		d.queue, d.fromLeaf = subs[0].Queue(), in.FromLeaf()
		return c.offer(in, l, d)
	case d.qos > 0 || c.outbox.busy.Load():
		return c.offer(in, l, d)
	}
	return c.sendLive(in, l, &d)
}

// dropLiveWithoutTopic counts a message whose subject has no topic, unless the session's queue gets it, and counts it later.
func (c *conn) dropLiveWithoutTopic(in *broker.Delivery, subs []*broker.ConnSubscription) {
	wantsQoS := func(s *broker.ConnSubscription) bool {
		options, _ := s.Owner.(*subscription).terms()
		return options.QoS() > 0
	}
	promised := headerQoS(in.Header) > 0 && in.Publication() && slices.ContainsFunc(subs, wantsQoS)
	if !promised || !c.persistent {
		c.dropWithoutTopic(string(in.Subject), promised)
	}
}

// leavesInBacklog reports whether the client refuses a shared message that the queue has passed on. The message is safe
// on disk, so the client takes few that it could not return: none at QoS 0, and at first one at QoS 2. The queue's
// leader on another node cannot see how far behind the client is, and pauses for long after a refusal.
func (c *conn) leavesInBacklog(in *broker.Delivery, d *delivery) bool {
	age, passed := mqttsession.Passed(in.Header)
	if !passed || c.client.WasDenied(in.Subject, d.share, age) {
		return passed
	}
	_, final := wire.HeaderValue(in.Header, mqttheader.Final)
	if final || d.qos == 0 {
		return !final
	}
	behind := c.outbox.behind(d.qos == 2 && !in.FromPeer())
	if behind {
		in.NoteFull()
	}
	return behind
}

// offer is [outbox.offer], and tells the broker why the client refuses.
func (c *conn) offer(in *broker.Delivery, l *live, d delivery) bool {
	taken := c.outbox.offer(in, l, d)
	if !taken {
		in.NoteFull()
	}
	return taken
}

// behind reports whether much waits for the client. With slowStart it also does if the client has more messages in flight
// than it has acknowledged so far.
func (o *outbox) behind(slowStart bool) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	unproven := slowStart && int64(len(o.flights)) > o.completed
	return o.bytes > slowFrom || unproven
}

// sendLive queues d, which stands for the message in. It reports false if the client does not get it.
func (c *conn) sendLive(in *broker.Delivery, l *live, d *delivery) (ok bool) {
	l.head, ok = c.appendHead(l.head[:0], d, len(in.Data))
	return ok && in.Send(l.head, d.qos > 0)
}

const reasonDeserted = "the member of a shared subscription has left, and no other member on this side of a link can get the message"

// deserted implements [broker.MQTT.Deserted].
func (s *Server) deserted(acc *broker.Account) { s.discarded(acc.Name(), reasonDeserted) }

// dispose gives the shared messages of a closed connection to other members, and counts the losses. A message is no loss
// if the client itself has ended the last subscription for it. expelled says that the server has closed the connection.
// The client then still gets what was sent, unless it is slow.
func (c *conn) dispose(r remains, expelled, slow bool) {
	lost, reason := 0, "the server has closed a subscriber without a persistent session; give it one"
	if slow {
		lost, reason = r.sent+r.unsent, "a subscriber without a persistent session was too slow; give it one, or raise max_pending"
	} else if expelled {
		lost = r.unsent
	}
	for range lost {
		c.srv.discarded(c.acc.Name(), reason)
	}
	for i := range r.shared {
		d := &r.shared[i]
		if d.expired() {
			continue
		}
		bound := d.dup && d.qos == 2 // the standard forbids another member, because the client may have the message
		if !bound && c.offerToGroup(d) {
			continue
		}
		cutOff := slow || (expelled && !d.dup)
		if cutOff || d.fromLeaf || c.acc.HasMember(string(topic.AppendSubject(nil, d.topic)), d.queue) {
			why := reasonDeserted
			if bound {
				why = mqttsession.ReasonBound
			}
			c.srv.discarded(c.acc.Name(), why)
		}
	}
}

// offerToGroup reports whether another member takes the message. It leaves out the flag RETAIN, because the
// topic may have a newer value by now.
func (c *conn) offerToGroup(d *delivery) bool {
	p := packet.Packet{QoS: d.message.qos, Properties: d.appendProperties(nil)}
	m := wire.Event{Subject: topic.AppendSubject(nil, d.topic), Header: appendHeader(nil, &p, ""), Data: d.data}
	if name, ok := d.props.Bytes(packet.ResponseTopic); ok {
		m.Reply = topic.AppendSubject(nil, name)
	}
	return c.acc.PublishToGroup(&m, d.queue)
}
