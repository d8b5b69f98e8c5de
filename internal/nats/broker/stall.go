package broker

import "time"

// This file makes publishers wait for slow clients.

// holdBack waits briefly for a client with a long queue, and reports whether it waited. It does not
// wait for a client that has stopped reading. It waits for a client of another account only when
// the message is a request, so accounts do not slow each other down.
func (p *Publisher) holdBack(c *client) bool {
	o := &c.out
	o.mu.Lock()
	// The client counts as stuck only if a goroutine is blocked writing to it (o.handed). A
	// non-blocking flush that makes no progress is just waiting for a CPU.
	ready := o.pending < c.srv.stallFrom || o.closed || o.noBackpressure && c != p.client || o.handed && time.Since(o.moved) > c.srv.stuckAfter
	o.mu.Unlock()
	if ready {
		return false
	}
	c.srv.stalls.Add(1)
	t := time.NewTimer(c.srv.stallMax)
	defer t.Stop()
	below(o, o.low, t.C)
	return true
}

// catchUp runs on the client's read loop when the client has filled its own queue, with responses
// or with messages to its own subscriptions. It stops reading from the client until the queue has
// shrunk, or the client is disconnected as a slow consumer.
func (c *client) catchUp() {
	set := c.srv.set.Load()
	// Leave room for other publishers, and for a message of the maximum size with its control line.
	most := max(min(set.MaxPending/4*3, set.MaxPending-int64(set.MaxPayload)-messageSlack), messageSlack)
	if c.pub.own <= most {
		return
	}
	c.endBatch() // flush first, or the queue would never shrink
	below[struct{}](&c.out, most+1, nil)
}
