package service

import (
	"maps"
	"slices"
	"time"

	"petiole/storage"
)

// wakePump queues the consumer c for the delivery goroutine. If c is nil, it queues all consumers
// that may have a waiting client. The caller holds the lock.
func (d *Delivery) wakePump(c *liveConsumer) {
	if len(d.consumers) == 0 || d.closed {
		return
	}
	if c != nil {
		d.setActive(c, true)
	}
	d.ready.add(c)
	d.wake.Wake()
}

// setActive sets whether new messages wake a consumer. Every client request or other event
// activates the consumer, and the delivery goroutine deactivates it once no client waits. The
// caller holds the lock.
func (d *Delivery) setActive(c *liveConsumer, active bool) {
	if c.active == active || c.deleted {
		return
	}
	c.active = active
	if active {
		d.active[c.m.Name()] = c
	} else {
		delete(d.active, c.m.Name())
	}
}

// Hold keeps a new consumer from delivering until release is called, so that the client gets the
// create response before the first message.
func (d *Delivery) Hold(name string) (release func()) {
	d.r.Lock()
	defer d.r.Unlock()
	d.held[name] = struct{}{}
	return func() {
		d.r.Lock()
		defer d.r.Unlock()
		delete(d.held, name)
		if c := d.consumers[name]; c != nil {
			d.wakePump(c)
		}
	}
}

// pump delivers messages on its own goroutine until the service closes.
func (d *Delivery) pump() {
	var r pumpRound
	for range d.wake {
		for more := true; more; more = r.more || len(r.left) > 0 {
			if !d.deliver(&r) {
				return
			}
			if s := r.search; s != nil {
				_, _ = d.r.Store.LoadNext(s.filter, s.from) // the consumer reads again, and handles the error
			}
		}
	}
}

// search is a consumer's long search for its next message. It runs between two holds of the lock.
type search struct {
	filter storage.Filter
	from   uint64
}

// pumpRound is one pass of the delivery goroutine over the consumers that may have messages to
// deliver.
type pumpRound struct {
	list, left []*liveConsumer
	more       bool    // some consumers have more to deliver
	search     *search // for left[0], or nil
}

// readyConsumers lists the consumers that may have messages to deliver. The pump skips all others,
// of which there can be thousands.
type readyConsumers struct {
	all  bool
	list []*liveConsumer
}

// add marks the consumer c as ready, or all consumers if c is nil.
func (r *readyConsumers) add(c *liveConsumer) {
	switch {
	case c == nil:
		r.all = true
	case !c.ready:
		c.ready = true
		r.list = append(r.list, c)
	}
}

// take appends the ready consumers to list and empties the set.
func (r *readyConsumers) take(list []*liveConsumer, consumers map[string]*liveConsumer) []*liveConsumer {
	if r.all {
		list = slices.AppendSeq(list, maps.Values(consumers))
	} else {
		list = append(list, r.list...)
	}
	for _, c := range r.list {
		c.ready = false
	}
	clear(r.list)
	r.all, r.list = false, r.list[:0]
	return list
}

// pumpTime limits how long the delivery goroutine holds the stream's lock at a time. The apply
// goroutine may have to wait that long for each batch of the stream's records.
const pumpTime = time.Millisecond

// deliver continues or begins a pass over the consumers that may have messages to deliver. It
// reports false once the service is closed.
func (d *Delivery) deliver(r *pumpRound) bool {
	d.r.Lock()
	defer d.r.Unlock()
	if d.closed {
		return false
	}
	if d.paused { // it is safe to skip the consumers: all of them are woken when the pause ends
		r.left, r.more, r.search = nil, false, nil
		return true
	}
	if len(r.left) == 0 {
		clear(r.list)
		r.list, r.more = d.ready.take(r.list[:0], d.active), false
		r.left = r.list
	}
	now, began := d.env.Clock.Moment(), time.Now()
	if r.search != nil {
		r.left[0].m.Searched()
		r.search = nil
	}
	for len(r.left) > 0 && time.Since(began) < pumpTime {
		c := r.left[0]
		if f, from, ok := c.m.WantsSearch(); ok && !c.deleted {
			r.search = &search{f, from}
			break
		}
		r.left = r.left[1:]
		if _, held := d.held[c.m.Name()]; c.deleted || held {
			continue
		}
		d.tallies.catchUp(c)
		d.setActive(c, !c.m.Idle())
		if c.m.Pump(now) {
			d.ready.add(c)
			r.more = true
		}
		d.arm(c.m.Deadline())
	}
	d.settleUnlogged()
	d.pub.Flush()
	return true
}
