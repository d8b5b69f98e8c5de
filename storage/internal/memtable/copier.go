package memtable

import (
	"bytes"
	"time"

	"petiole/storage"
)

// copiedPerSecond is how many bytes of each second's messages a stream copies.
const copiedPerSecond = 256 << 10

// copier copies the messages of a slow stream out of the log's buffers.
//
// All streams share those buffers, and one message keeps its whole buffer in memory. The budget counts
// only the message. So a few orders among short-lived readings would keep the whole log in memory.
// A fast stream fills the buffers itself, and saves the copies.
type copier struct {
	second int64  // of the last message's time
	bytes  uint64 // of that second's messages
}

// contents returns the header and the data to keep for m.
func (c *copier) contents(m *storage.Message) (header, data []byte) {
	if second := m.Time / int64(time.Second); second != c.second {
		*c = copier{second: second}
	}
	c.bytes += m.Size()
	switch {
	case c.bytes > copiedPerSecond:
		return m.Header, m.Data
	case m.Stamped: // a stamp lies in no buffer of the log
		return m.Header, bytes.Clone(m.Data)
	}
	return bytes.Clone(m.Header), bytes.Clone(m.Data)
}
