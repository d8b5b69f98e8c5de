package ingest

import (
	"bytes"
	"sync"

	"petiole/sync/frame"
)

// buffer holds relayed bytes. Buffers are reused, because fresh memory costs more than the copy that
// fills it.
type buffer struct{ b []byte }

// The capacities that are worth reusing: about those of a full batch.
const (
	minPooled = frame.MaxFrame / 2
	maxPooled = 4 * frame.MaxFrame
)

var buffers = sync.Pool{New: func() any { return new(buffer) }}

func newBuffer() *buffer { return buffers.Get().(*buffer) }

// copyToBuffer returns a copy of b that may wait in a queue. A small one gets no large buffer, because
// the budgets count only its length.
func copyToBuffer(b []byte) *buffer {
	if len(b) < minPooled {
		return &buffer{bytes.Clone(b)}
	}
	buf := newBuffer()
	buf.b = append(buf.b, b...)
	return buf
}

func (buf *buffer) release() {
	if cap(buf.b) >= minPooled && cap(buf.b) <= maxPooled {
		buf.b = buf.b[:0]
		buffers.Put(buf)
	}
}
