package broker

import (
	"errors"
	"net"
	"os"
	"sync"
	"time"
)

// outbound is the queue of bytes for one client.
//
// At most one goroutine at a time is the flusher, which sets flushing. It takes the whole queue and
// writes it without the lock, so publishers can append meanwhile. Any goroutine that finds data
// queued and no flusher may become the flusher. Usually that is the publisher's read loop, which
// saves a goroutine switch. It writes only what the socket accepts at once, and hands the rest to a
// goroutine that may block.
type outbound struct {
	mu       sync.Mutex
	segs     []seg
	spare    []seg     // an empty slice that the method take swaps with segs, to avoid allocating
	tail     *slab     // the pooled buffer being filled; the last element of segs refers to its most recently written bytes
	pending  int64     // bytes not yet written: those in segs and those being flushed
	sizing   int       // moving average of the bytes per flush, which sets the size of the first buffer
	handed   bool      // flushing was handed to a separate goroutine, which may block
	moved    time.Time // when the goroutine that took over flushing started, or last wrote something
	msgs     uint64    // counters of messages and bytes, for monitoring
	bytes    uint64
	low      int64 // a waiting publisher resumes when the number of pending bytes falls below this value
	flushing bool
	closed   bool  // the queue accepts no more data
	finish   bool  // close the connection when the queue is empty
	dropped  bool  // the queue was discarded
	large    int64 // the number of pending bytes when an oversized message was accepted; 0 once the queue is within its limit again

	wake   chan struct{} // closed when the number of pending bytes falls below wakeAt; nil if no goroutine is waiting
	wakeAt int64

	returns mappedReplies

	// The publisher that last marked this client for flushing, and the number of the batch of
	// messages that it was processing.
	by             *Publisher
	batch          uint64
	noBackpressure bool // the publisher of that batch of messages does not wait for this client, even if the client's queue is long
}

// takes reports whether n more bytes may be queued. most is the limit on pending bytes; see
// messageSlack for the exception. The caller holds the lock.
func (o *outbound) takes(n int, most int64) bool {
	total := o.pending + int64(n)
	switch {
	case total <= most:
		o.large = 0
		return true
	case o.pending <= messageSlack:
		o.large = total
		return true
	}
	return o.large > 0 && total <= o.large+messageSlack
}

// room extends the queue by n bytes and returns them for the caller to fill. The caller holds the
// lock.
func (o *outbound) room(n int) []byte {
	t := o.tail
	if t == nil || cap(t.b)-len(t.b) < n {
		size := n
		switch {
		case t != nil:
			size = max(n, maxTail)
			t.release()
		case n < maxTail:
			size = max(n, min(o.sizing, maxTail))
		}
		t = newSlab(size)
		o.tail = t
		o.push(t, t.b)
	}
	start := len(t.b)
	t.b = t.b[:start+n]
	last := &o.segs[len(o.segs)-1]
	if last.own != t {
		o.push(t, t.b[start:])
	} else {
		last.b = last.b[:len(last.b)+n]
	}
	o.pending += int64(n)
	return t.b[start : start+n]
}

// push queues b, a slice of the pooled buffer s, and increments the reference count of s. The
// caller holds the lock.
func (o *outbound) push(s *slab, b []byte) {
	s.refs.Add(1)
	o.segs = append(o.segs, seg{s, b})
}

// share queues the contents of the pooled buffer s without copying them. The caller holds the lock.
func (o *outbound) share(s *slab) {
	o.push(s, s.b)
	o.pending += int64(len(s.b))
}

// take empties the queue and returns its segments for the caller to write. The caller holds the
// lock.
func (o *outbound) take() []seg {
	segs := o.segs
	o.segs, o.spare = o.spare[:0], nil
	if o.tail != nil {
		o.tail.release()
		o.tail = nil
	}
	return segs
}

// done records that n bytes were written. The caller holds the lock.
func (o *outbound) done(n int) {
	if n == 0 {
		return
	}
	o.pending -= int64(n)
	o.sizing = (3*o.sizing + n) / 4
	if o.pending < o.wakeAt {
		o.wakeWaiters()
	}
}

// wakeWaiters wakes the goroutines that are blocked in the function [below], waiting for the queue
// to shrink. The caller holds the lock.
func (o *outbound) wakeWaiters() {
	if o.wake != nil {
		close(o.wake)
		o.wake, o.wakeAt = nil, 0
	}
}

// below blocks until the queue o has fewer than n pending bytes. It reports false if the queue is
// discarded or the channel stop fires first.
func below[T any](o *outbound, n int64, stop <-chan T) bool {
	for {
		o.mu.Lock()
		if o.dropped || o.pending < n {
			defer o.mu.Unlock()
			return !o.dropped
		}
		if o.wake == nil {
			o.wake = make(chan struct{})
		}
		o.wakeAt = max(o.wakeAt, n)
		wake := o.wake
		o.mu.Unlock()
		select {
		case <-wake:
		case <-stop:
			return false
		}
	}
}

// drop discards the queue. The lock is held.
func (o *outbound) drop() {
	for _, s := range o.segs {
		s.own.release()
	}
	o.segs, o.spare = nil, nil
	if o.tail != nil {
		o.tail.release()
		o.tail = nil
	}
	o.dropped = true
	o.wakeWaiters()
}

// messageSlack is the number of bytes that may be queued before and after one oversized message,
// regardless of MaxPending. Without this exception, a message of MaxPending bytes or more could
// never be delivered. Streams may hold such messages from another configuration or another server.
const messageSlack = 64 << 10

// A publisher waits for a client whose queue holds more than stallFrom bytes, or more than a
// quarter of MaxPending if that is less. It waits until the queue has shrunk to half of that
// threshold, but at most stallMax per batch of messages. stallFrom is about the size of a CPU
// cache. A longer queue gains no speed, because its bytes leave the cache before they are written.
const (
	stallFrom = 512 << 10
	stallMax  = 10 * time.Millisecond
	// Publishers do not wait for a client that has read nothing for stuckAfter. Otherwise such a
	// client would slow them down until it is disconnected. Shorter pauses are normal: a kernel
	// that has buffered megabytes accepts more only after much of that has drained.
	stuckAfter = 250 * time.Millisecond
)

// flush writes as much of the queue as the socket accepts at once, and leaves the rest to a
// goroutine. It does not block on the client.
func (c *client) flush() {
	o := &c.out
	o.mu.Lock()
	if o.flushing || len(o.segs) == 0 {
		o.mu.Unlock()
		return
	}
	o.flushing = true
	if c.raw == nil || c.ws != nil && c.ws.compress { // a publisher does not encrypt or compress for its subscribers
		c.handOff(nil)
		return
	}
	// Write at most twice, and then hand the rest to a new goroutine. Other publishers may keep
	// appending to the queue, and this goroutine has its own client to serve.
	for range 2 {
		segs := c.takeQueue()
		n, rest, err := c.writeNow(segs)
		if err != nil {
			c.flushFailed(n, err, rest)
			return
		}
		if len(rest) > 0 {
			o.mu.Lock()
			o.done(n)
			c.handOff(rest)
			return
		}
		o.mu.Lock()
		o.done(n)
		o.spare = segs[:0]
		if len(o.segs) == 0 {
			c.flushed()
			return
		}
	}
	c.handOff(nil)
}

// takeQueue empties the queue and returns the bytes for the socket. The flusher calls it with the lock
// held, and takeQueue releases it.
func (c *client) takeQueue() []seg {
	if c.ws != nil {
		return c.takeFrames()
	}
	segs := c.out.take()
	c.out.mu.Unlock()
	return segs
}

// handOff starts a goroutine that takes over flushing. It writes segs and then the rest of the
// queue, and may block. handOff is called with the lock held and releases it.
func (c *client) handOff(segs []seg) {
	// Set the time of the last progress to now. Otherwise the client would look stuck until the new
	// goroutine is scheduled, and publishers would not wait for it.
	c.out.handed, c.out.moved = true, time.Now()
	c.out.mu.Unlock()
	go c.flushLoop(segs)
}

// flushed ends a flush that has emptied the queue, so that another goroutine may start the next. It
// is called with the lock held and releases it.
func (c *client) flushed() {
	o := &c.out
	o.flushing, o.handed = false, false
	finish := o.finish
	o.mu.Unlock()
	if finish {
		c.halfClose()
	}
}

// flushFailed ends a flush after a write error, and closes the connection. n bytes were written,
// and rest was not.
func (c *client) flushFailed(n int, err error, rest []seg) {
	o := &c.out
	for _, s := range rest {
		s.own.release()
	}
	o.mu.Lock()
	o.done(n)
	o.flushing, o.handed = false, false
	o.mu.Unlock()
	c.disconnect(err)
}

// flushAsync starts a goroutine that writes the queue.
func (c *client) flushAsync() {
	o := &c.out
	o.mu.Lock()
	if o.flushing || len(o.segs) == 0 {
		o.mu.Unlock()
		return
	}
	o.flushing = true
	c.handOff(nil)
}

// flushLoop writes segs and then the queue, until that is empty. It runs on its own goroutine, and
// may block on the socket.
func (c *client) flushLoop(segs []seg) {
	o := &c.out
	const atOnce = 16
	const writeMax = 128 << 10 // limit each write, so that out.moved records progress often
	var vec [atOnce][]byte
	armed := time.Time{}
	for {
		if len(segs) == 0 {
			o.mu.Lock()
			if len(o.segs) == 0 {
				if !armed.IsZero() {
					// Clear the write deadline, or it would make later non-blocking writes fail.
					_ = c.conn.SetWriteDeadline(time.Time{})
				}
				c.flushed()
				return
			}
			segs = c.takeQueue()
		}
		k, size := 0, 0
		for k < min(len(segs), atOnce) && size < writeMax {
			b := segs[k].b
			vec[k] = b[:min(len(b), writeMax-size)]
			size += len(vec[k])
			k++
		}
		bufs := net.Buffers(vec[:k])
		if now := time.Now(); now.Sub(armed) > c.srv.set.Load().WriteDeadline/8 {
			armed = now
			_ = c.conn.SetWriteDeadline(now.Add(c.srv.set.Load().WriteDeadline))
		}
		n64, err := bufs.WriteTo(c.conn)
		n := int(n64)
		segs = advance(segs, n)
		if err != nil {
			if n > 0 && errors.Is(err, os.ErrDeadlineExceeded) && c.raw != nil {
				armed = time.Time{} // the client is slow but still reading, so give it a new deadline
			} else {
				if errors.Is(err, os.ErrDeadlineExceeded) {
					err = errSlowDeadline
				}
				c.flushFailed(n, err, segs)
				return
			}
		}
		o.mu.Lock()
		o.moved = time.Now()
		o.done(n)
		o.mu.Unlock()
	}
}

// advance releases the first n bytes of segs and returns the rest.
func advance(segs []seg, n int) []seg {
	for len(segs) > 0 && n >= len(segs[0].b) {
		n -= len(segs[0].b)
		segs[0].own.release()
		segs[0] = seg{}
		segs = segs[1:]
	}
	if n > 0 {
		segs[0].b = segs[0].b[n:]
	}
	return segs
}
