package mqtt

import (
	"errors"

	"petiole/internal/jetstream/mqttsession"
)

// A retained message reaches a persistent session as a copy in the queue. Many devices may subscribe at once, and their
// copies must not fill the queue. So the connections of an account share a budget for the copies in flight. Beyond it
// a connection has one at a time, so a client that is stuck slows the others and stops none.

// copyShare is the fraction of max_queue_store that the copies of one node may take.
const copyShare = 8

func copySize(m *mqttsession.Message) int64 {
	return int64(overhead + len(m.Subject) + len(m.Header) + len(m.Data))
}

// pushCopies puts retained messages in flight, and returns when they are sent. So no live message overtakes them. more
// is false if the connection has ended.
func (o *outbound) pushCopies(sub *subscription, list []mqttsession.Retained) (more bool, _ error) {
	c := o.c
	for len(list) > 0 {
		var n int
		var size int64
		reserved := func() bool {
			n, size = o.reserve(list)
			return n > 0
		}
		if !o.awaitDrained() {
			return false, nil
		}
		if !o.changed.await(&o.mu, reserved, c.client.Context().Done()) {
			return false, nil
		}
		err := c.session.PushRetained(sub.text, list[:n])
		more = err == nil && o.awaitCopies()
		c.acc.copyBytes.Add(-size) // the flights count now
		if errors.Is(err, mqttsession.ErrNoRoom) {
			return o.sendUncopied(sub, list), nil
		}
		if !more {
			return false, err
		}
		list = list[n:]
	}
	return true, nil
}

// sendUncopied sends retained messages at QoS 0, which needs no disk. A close would keep live messages from the client
// too. It reports false if the connection has ended.
func (o *outbound) sendUncopied(sub *subscription, list []mqttsession.Retained) bool {
	c := o.c
	c.srv.warn("retained MQTT messages are sent at QoS 0, because the disk is full; make room", "account", c.acc.Name(), "mqtt_client", c.id, "filter", sub.text)
	for i := range list {
		r := &list[i]
		m := c.storedMessage(&r.Message, "", true)
		if m == nil {
			continue
		}
		d := sub.retainedDelivery(m)
		d.qos, d.waited = 0, r.Waited
		if sub.ended.Load() || !c.outbox.sendAhead(d) {
			return false
		}
	}
	return true
}

// reserve takes the budget for the first n messages of list. The caller holds o.mu.
func (o *outbound) reserve(list []mqttsession.Retained) (n int, size int64) {
	used := &o.c.acc.copyBytes
	most := o.c.srv.maxQueue.Load() / copyShare
	for ; n < len(list); n++ {
		next := copySize(&list[n].Message)
		total := used.Add(next)
		hasOthers := n+len(o.copies) > 0
		if total > most && hasOthers {
			used.Add(-next)
			break
		}
		size += next
	}
	o.unsent = n
	return n, size
}

// awaitCopies blocks until the pushed messages are sent, or the session has no more. It reports false if the connection
// has ended.
func (o *outbound) awaitCopies() bool {
	o.wake()
	finished := func() bool {
		drained := !o.pumping && !o.full
		return o.unsent <= 0 || drained
	}
	return o.changed.await(&o.mu, finished, o.c.client.Context().Done())
}

// noteCopy records that a retained message has had its turn. The caller holds o.mu.
func (o *outbound) noteCopy(d *mqttsession.Delivery, sent bool) {
	o.unsent--
	if o.unsent == 0 {
		o.changed.raise()
	}
	if !sent || o.closed {
		return
	}
	if o.copies == nil {
		o.copies = map[uint16]int64{}
	}
	o.copies[d.Packet] = copySize(&d.Message)
	o.c.acc.copyBytes.Add(o.copies[d.Packet])
}

// releaseCopy returns the budget of a flight, if it has any. The caller holds o.mu.
func (o *outbound) releaseCopy(id uint16) {
	if size, ok := o.copies[id]; ok {
		delete(o.copies, id)
		o.c.acc.copyBytes.Add(-size)
		o.changed.raise()
	}
}
