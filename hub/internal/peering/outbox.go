package peering

import (
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// Outbox queues frames for a connection. Adding never blocks.
type Outbox struct {
	pending atomic.Int64 // octets queued or being written; changes under mu

	mu      sync.Mutex
	changed sync.Cond // of mu: frames were added or written
	buf     []byte
	closed  bool

	tryWrite func([]byte) int // see tryWriter; used under mu while nothing is pending
}

// NewOutbox returns an empty outbox.
func NewOutbox() *Outbox {
	o := &Outbox{}
	o.changed.L = &o.mu
	return o
}

// Add queues what frames appends, and reports false if the outbox is closed. frames runs under
// the outbox's lock.
func (o *Outbox) Add(frames func(dst []byte) []byte) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return false
	}
	before := len(o.buf)
	o.buf = frames(o.buf)
	o.pending.Add(int64(len(o.buf) - before))
	if before == 0 && len(o.buf) > 0 {
		o.changed.Broadcast()
	}
	return true
}

// Offer is Add unless more than limit octets are pending already. So a frame of any size fits an
// empty outbox.
func (o *Outbox) Offer(limit int, frames func(dst []byte) []byte) bool {
	return o.Pending() <= limit && o.Add(frames)
}

// maxPush is the largest content that Push writes itself.
const maxPush = 4 << 10

// Push is Offer for a frame that somebody waits for. It writes a small one to an idle socket
// itself, which saves waking the connection's writer. It never blocks.
func (o *Outbox) Push(limit int, t Type, content []byte) bool {
	return o.Offer(limit, func(dst []byte) []byte {
		dst = Append(dst, t, content)
		if o.tryWrite != nil && o.Pending() == 0 && len(content) <= maxPush {
			dst = dst[:copy(dst, dst[o.tryWrite(dst):])]
		}
		return dst
	})
}

// Send queues one frame.
func (o *Outbox) Send(t Type, content []byte) {
	o.Add(func(dst []byte) []byte { return Append(dst, t, content) })
}

// SendJSON queues one document.
func (o *Outbox) SendJSON(t Type, doc any) {
	frame := AppendJSON(nil, t, doc)
	o.Add(func(dst []byte) []byte { return append(dst, frame...) })
}

// Pending returns the octets that are not written yet.
func (o *Outbox) Pending() int { return int(o.pending.Load()) }

// Await waits until at most limit octets are pending, but no longer than patience.
func (o *Outbox) Await(limit int, patience time.Duration) {
	late := false
	t := time.AfterFunc(patience, func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		late = true
		o.changed.Broadcast()
	})
	defer t.Stop()
	o.mu.Lock()
	defer o.mu.Unlock()
	for !late && !o.closed && o.Pending() > limit {
		o.changed.Wait()
	}
}

// Close drops the queued frames and refuses further ones.
func (o *Outbox) Close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed, o.buf = true, nil
	o.pending.Store(0)
	o.changed.Broadcast()
}

// maxWrite bounds one write, so that waiting publishers see progress.
const maxWrite = 256 << 10

// drain writes frames to w until the outbox is closed. It sets no deadline: a peer may stop
// reading as backpressure, and a dead one is found by its silence.
func (o *Outbox) drain(w io.Writer) error {
	o.mu.Lock()
	o.tryWrite = tryWriter(w)
	o.mu.Unlock()
	var spare []byte
	for {
		buf := o.take(spare)
		if len(buf) == 0 {
			return nil
		}
		for b := buf; len(b) > 0; {
			n, err := w.Write(b[:min(len(b), maxWrite)])
			if err != nil {
				return err
			}
			o.written(n)
			b = b[n:]
		}
		if spare = buf; cap(spare) > keepBuffer {
			spare = nil
		}
	}
}

// take waits for frames and swaps them for spare. It returns none after Close.
func (o *Outbox) take(spare []byte) []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.buf) == 0 && !o.closed {
		o.changed.Wait()
	}
	buf := o.buf
	o.buf = spare[:0]
	return buf
}

func (o *Outbox) written(n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.closed {
		o.pending.Add(-int64(n))
		o.changed.Broadcast()
	}
}
