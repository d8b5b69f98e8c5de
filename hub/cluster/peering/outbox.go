package peering

import (
	"encoding/binary"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Outbox queues frames for a connection. Adding never blocks.
type Outbox struct {
	pending atomic.Int64 // the bytes that are queued or being written; changed only while mu is held

	mu      sync.Mutex
	added   sync.Cond // signalled when frames are added; its lock is mu
	chunks  []*[]byte // each chunk holds whole frames
	current *[]byte   // the chunk that the writing goroutine is sending
	offset  int       // how many bytes of the current chunk are already written
	written int64     // total bytes written
	writing time.Time // when the current write began; zero if there is none
	taken   time.Time // when the peer last reported that it is reading; see Outbox.progressed
	moved   chan struct{}
	closed  bool
	prelude func(dst []byte) []byte // appends postponed frames just before the next frame is added; see Outbox.postpone

	tryWrite func([]byte) int // writes to the socket without blocking (see tryWriter); used under mu while nothing is pending
}

// These are the smallest and the largest size of one write, in bytes. A slow connection gets small
// writes, so that the sender can see that it makes progress.
const (
	minWrite = 16 << 10
	maxWrite = 256 << 10
)

// outChunks recycles the memory of outboxes. A backlog is a list of chunks, so it grows without
// copying.
var outChunks = sync.Pool{New: func() any { return new([]byte) }}

// NewOutbox returns an empty outbox.
func NewOutbox() *Outbox {
	o := &Outbox{}
	o.added.L = &o.mu
	return o
}

// Add queues frames for sending, and reports false if the outbox is closed. The callback must
// append the encoded frames to dst. It runs under the outbox's lock.
func (o *Outbox) Add(frames func(dst []byte) []byte) bool { return o.add(0, frames) }

// add is Add for frames with a payload of size bytes.
func (o *Outbox) add(size int, frames func(dst []byte) []byte) bool {
	const headroom = 1 << 10 // bytes reserved for the frames' headers, in addition to the payload
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return false
	}
	var tail *[]byte
	if n := len(o.chunks); n > 0 {
		tail = o.chunks[n-1]
	}
	if tail == nil || len(*tail) > 0 && len(*tail)+size+headroom > max(cap(*tail), maxWrite) {
		tail = outChunks.Get().(*[]byte)
		o.chunks = append(o.chunks, tail)
	}
	before := len(*tail)
	if o.prelude != nil {
		*tail, o.prelude = o.prelude(*tail), nil
	}
	*tail = frames(*tail)
	if n := int64(len(*tail) - before); n > 0 && o.pending.Add(n) == n {
		o.added.Signal()
	}
	return true
}

// postpone calls the first callback (change) now, under the outbox's lock. It calls the second
// callback (frames) later, just before the next frame is added, to append the postponed frames.
// That happens with the next heartbeat at the latest.
func (o *Outbox) postpone(change func(), frames func(dst []byte) []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	change()
	o.prelude = frames
}

// Offer is like Add, but refuses if more than limit bytes are already pending. The new frames do
// not count towards the limit, so an empty outbox accepts a frame of any size.
func (o *Outbox) Offer(limit int, frames func(dst []byte) []byte) bool {
	return o.Pending() <= limit && o.Add(frames)
}

// maxPush is the largest frame content, in bytes, that Push writes directly to the socket.
const maxPush = 4 << 10

// Push is like Offer, but for an urgent frame. It writes a small frame directly to an idle socket,
// which saves waking the connection's writer. It never blocks.
func (o *Outbox) Push(limit int, t Type, content []byte) bool {
	return o.Pending() <= limit && o.add(len(content), func(dst []byte) []byte {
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

// SendJSON queues one JSON frame.
func (o *Outbox) SendJSON(t Type, doc any) {
	frame := AppendJSON(nil, t, doc)
	o.add(len(frame), func(dst []byte) []byte { return append(dst, frame...) })
}

// Pending returns the bytes that are not written yet.
func (o *Outbox) Pending() int { return int(o.pending.Load()) }

// End returns the offset, in the connection's outgoing byte stream, just after the last queued
// byte.
func (o *Outbox) End() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.written + o.pending.Load()
}

// ahead returns how many bytes are still unwritten before an offset that the method End has
// returned, and a channel that is closed when that number changes.
func (o *Outbox) ahead(position int64) (int, <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return 0, nil
	}
	if o.moved == nil {
		o.moved = make(chan struct{})
	}
	return int(max(position-o.written, 0)), o.moved
}

// progressed records that the peer is reading messages, even though the current write may still
// block.
func (o *Outbox) progressed() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.taken = time.Now()
}

// stalled returns how long the connection has accepted no data.
func (o *Outbox) stalled() time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.writing.IsZero() {
		return 0
	}
	return min(time.Since(o.writing), time.Since(o.taken))
}

// Close stops the writer, and refuses further frames.
func (o *Outbox) Close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
	o.pending.Store(0)
	o.added.Signal()
	o.movedLocked()
}

func (o *Outbox) movedLocked() {
	if o.moved != nil {
		close(o.moved)
		o.moved = nil
	}
}

// discard empties an outbox whose writing goroutine has ended, and returns the number of messages
// that were not written in full. It must not be used on an outbox on which Push has been called.
func (o *Outbox) discard() (messages int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.current != nil {
		messages = countMessages(*o.current, o.offset)
	}
	for _, c := range o.chunks {
		messages += countMessages(*c, 0)
	}
	o.current, o.chunks = nil, nil
	return messages
}

// countMessages returns how many of the encoded frames hold a message and end after the given
// offset.
func countMessages(frames []byte, offset int) (n int) {
	for at := 0; at < len(frames); {
		t := Type(frames[at+4])
		at += frameHeader + int(binary.BigEndian.Uint32(frames[at:]))
		if at > offset && (t == TypeMessage || t == TypeDirected || t == TypeEntering) {
			n++
		}
	}
	return n
}

// drain writes frames to w until the outbox is closed. It sets no deadline: a peer may stop reading
// as backpressure, and a dead peer is detected by its silence.
func (o *Outbox) drain(w io.Writer) error {
	o.mu.Lock()
	o.tryWrite = tryWriter(w)
	o.mu.Unlock()
	var n int
	var err error
	for size := minWrite; ; {
		rest, took := o.advance(n, err == nil)
		if len(rest) == 0 {
			return err
		}
		size = min(2*size, maxWrite)
		if took > pauseThreshold/2 {
			size = minWrite
		}
		n, err = w.Write(rest[:min(len(rest), size)])
	}
}

// advance records a write of n bytes, and returns how long it took. If more is true, it waits for
// the next bytes to write and returns them. It returns none after Close.
func (o *Outbox) advance(n int, more bool) (rest []byte, took time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.writing.IsZero() {
		took, o.writing = time.Since(o.writing), time.Time{}
	}
	o.offset += n
	if o.closed || !more {
		return nil, took
	}
	o.written += int64(n)
	o.pending.Add(-int64(n))
	o.movedLocked()
	for o.current == nil || o.offset == len(*o.current) {
		if c := o.current; c != nil && cap(*c) <= keepBuffer {
			*c = (*c)[:0]
			outChunks.Put(c)
		}
		for o.current, o.offset = nil, 0; o.Pending() == 0; o.added.Wait() {
			if o.closed {
				return nil, took
			}
		}
		o.current = o.chunks[0]
		o.chunks = slices.Delete(o.chunks, 0, 1)
	}
	o.writing = time.Now()
	return (*o.current)[o.offset:], took
}
