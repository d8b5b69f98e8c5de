package session

import (
	"fmt"
	"io"
	"sync"

	"petiole/sync/frame"
)

// Limits of an outbox, in bytes.
const (
	maxOutbox    = 1 << 20 // control frames that the peer has not read yet
	maxResponses = 8 << 20 // queued responses; they have a limit of their own, because one may be large and the network slow
)

// Send queues the frames that fn appends, and never blocks. It ends the session if the peer does not read.
// No budget holds them back, so they must follow from the traffic of a lane, or keep the pace of a priority.Class.
func (s *Session) Send(fn func(dst []byte) []byte) { s.out.add(fn) }

// Flush makes the session collect and send the frames of [Service.Pending] soon.
func (s *Session) Flush() { s.out.kick() }

// outbox writes the frames of many goroutines to the control lane, without blocking them. Until
// flush is first called, it only queues them. It has a goroutine only while it writes, because a
// hub has thousands of idle links.
type outbox struct {
	s *Session
	w io.Writer

	mu    sync.Mutex
	idle  bool // the outbox has been started and has not failed, and no goroutine is writing
	buf   []byte
	spare []byte // the buffer of the latest write, kept for reuse
	large int    // bytes of responses in buf
}

// add queues the frames that fn appends.
func (o *outbox) add(fn func([]byte) []byte) {
	o.mu.Lock()
	full := len(o.buf)-o.large > maxOutbox
	if !full {
		o.buf = fn(o.buf)
	}
	o.mu.Unlock()
	if full {
		o.s.cancel(&frame.Error{Code: frame.CodeTooLarge, Text: "control frames are not taken by their receiver"})
	}
	o.kick()
}

// addResponse queues the response that fn appends, if there is room.
func (o *outbox) addResponse(fn func([]byte) []byte) (queued bool) {
	o.mu.Lock()
	queued = o.large <= maxResponses
	if queued {
		before := len(o.buf)
		o.buf = fn(o.buf)
		o.large += len(o.buf) - before
	}
	o.mu.Unlock()
	o.kick()
	return queued
}

// kick starts a goroutine that writes the queued frames, unless one is running.
func (o *outbox) kick() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.idle {
		o.idle = false
		go o.flush()
	}
}

// flush writes until the queue is empty or the stream fails.
func (o *outbox) flush() {
	for out := o.take(); len(out) > 0; out = o.take() {
		o.s.Wrote()
		if _, err := o.w.Write(out); err != nil {
			o.s.cancel(fmt.Errorf("write control stream: %w", err))
			return
		}
	}
}

// maxSpare bounds the buffers that an outbox keeps for reuse, in bytes.
const maxSpare = 4 << 10

// take returns the queued frames, valid until the next call. If there are none, the
// outbox becomes idle.
func (o *outbox) take() []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	out := o.s.appendNotices(o.s.conn.AppendPending(o.buf))
	for i := range o.s.services {
		if pending := o.s.services[i].Pending; pending != nil {
			out = pending(out)
		}
	}
	o.buf, o.spare, o.large = o.spare[:0], out, 0
	if cap(out) > maxSpare {
		o.spare = nil
	}
	o.idle = len(out) == 0
	return out
}
