package leafnode

import (
	"slices"
	"sync"
	"sync/atomic"
)

// congestedFrom is the number of queued bytes from which JetStream consumers pause. Other messages
// wait behind that many bytes of a backlog.
const congestedFrom = 1 << 20

// chunk is the unit in which the queue is written.
type chunk struct {
	bytes []byte
	msgs  int // the messages that end in it
}

var chunks = sync.Pool{New: func() any { return &chunk{bytes: make([]byte, 0, writeBlock)} }}

// queue holds the bytes that wait for the peer. The connection's mu guards it.
type queue struct {
	chunks []*chunk
	msgs   int   // the messages that are not wholly written, or were refused
	size   int64 // includes the chunk that is being written
	limit  int64
	full   bool          // something was refused, so nothing may follow
	filled chan struct{} // signals the write loop

	congested, crowded threshold // for consumers, and for all publishers
}

// threshold tells senders that the queue is longer than a size.
type threshold struct {
	size  int64
	short atomic.Pointer[chan struct{}] // closed when half of size is left; nil while the queue is short
}

// long returns nil if the queue is short, and otherwise a channel that is closed when it is. It needs
// no lock.
func (m *threshold) long() <-chan struct{} {
	if short := m.short.Load(); short != nil {
		return *short
	}
	return nil
}

func (m *threshold) update(size int64) {
	switch short := m.short.Load(); {
	case short == nil && size > m.size:
		c := make(chan struct{})
		m.short.Store(&c)
	case short != nil && size <= m.size/2:
		m.short.Store(nil)
		close(*short)
	}
}

func (q *queue) init(limit int64) {
	q.limit, q.filled = limit, make(chan struct{}, 1)
	q.congested.size, q.crowded.size = min(congestedFrom, limit/4), limit/2
}

// add appends the parts. It reports false if the queue already exceeds its limit.
func (q *queue) add(parts [][]byte) bool {
	q.full = q.full || q.size > q.limit
	if q.full {
		return false
	}
	if len(q.chunks) == 0 {
		q.signal()
	}
	for _, p := range parts {
		for q.size += int64(len(p)); len(p) > 0; {
			if n := len(q.chunks); n == 0 || len(q.chunks[n-1].bytes) >= writeBlock {
				q.chunks = append(q.chunks, chunks.Get().(*chunk))
			}
			last := q.chunks[len(q.chunks)-1]
			n := min(len(p), writeBlock-len(last.bytes))
			last.bytes, p = append(last.bytes, p[:n]...), p[n:]
		}
	}
	q.resized()
	return true
}

// countMessage records that the parts of the last call to add were a message.
func (q *queue) countMessage() {
	q.msgs++
	if !q.full {
		q.chunks[len(q.chunks)-1].msgs++
	}
}

// take returns the next chunk, or nil. The caller passes it to written afterwards.
func (q *queue) take() *chunk {
	if len(q.chunks) == 0 {
		return nil
	}
	c := q.chunks[0]
	q.chunks = slices.Delete(q.chunks, 0, 1)
	if len(q.chunks) > 0 {
		q.signal()
	}
	return c
}

func (q *queue) written(c *chunk) {
	q.size -= int64(len(c.bytes))
	q.msgs -= c.msgs
	*c = chunk{bytes: c.bytes[:0]}
	chunks.Put(c)
	q.resized()
}

// close drops the queue, and releases all who wait for it. It returns the number of dropped messages.
func (q *queue) close() (msgs int) {
	q.chunks, q.size, q.full = nil, 0, true
	q.resized()
	return q.msgs
}

func (q *queue) resized() {
	q.congested.update(q.size)
	q.crowded.update(q.size)
}

func (q *queue) signal() {
	select {
	case q.filled <- struct{}{}:
	default:
	}
}
