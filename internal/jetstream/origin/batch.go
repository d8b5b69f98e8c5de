package origin

import (
	"bytes"
	"sync"
	"unsafe"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/nats/broker"
)

const (
	// maxBatch is the size in bytes at which a batch takes no more messages.
	maxBatch = 2 << 20
	// blockSize is the size of the pooled blocks that hold a batch's small messages.
	blockSize = 64 << 10
	// msgOverhead is the memory that a queued message needs besides its contents.
	msgOverhead = int(unsafe.Sizeof(command.CopyMsg{}))
)

// batch is a Batch of deliveries, with the details needed to acknowledge it to the origin stream.
type batch struct {
	Batch
	size   int
	last   consumer.AckRef // the last delivery that had been received when this batch was last extended
	flow   string          // the subject of a flow control request to answer; may be empty
	paused bool            // the consumer's last heartbeat says so

	blocks []*[blockSize]byte
	free   []byte // the unused end of the last block
}

// Batches and their buffers are pooled, so that an idle mirror or source holds no such memory.
var (
	batches = sync.Pool{New: func() any { return new(batch) }}
	blocks  = sync.Pool{New: func() any { return new([blockSize]byte) }}
)

func (b *batch) full() bool { return b.size >= maxBatch || len(b.Msgs) == command.MaxCopyMsgs }

// add copies a delivery into the batch, and returns its size.
func (b *batch) add(m *broker.Msg, ref consumer.AckRef) int {
	msg := command.CopyMsg{Seq: ref.Seq, Time: ref.Time, Header: b.keep(m.Header), Data: b.keep(m.Data)}
	if n := len(b.Msgs); n > 0 && b.Msgs[n-1].Subject == string(m.Subject) {
		msg.Subject = b.Msgs[n-1].Subject
	} else {
		msg.Subject = string(m.Subject)
	}
	size := msgOverhead + len(m.Subject) + len(m.Header) + len(m.Data)
	b.Msgs, b.size = append(b.Msgs, msg), b.size+size
	return size
}

// keep copies p into the batch's memory. The copy is valid until the batch is recycled.
func (b *batch) keep(p []byte) []byte {
	switch {
	case len(p) == 0:
		return nil
	case len(p) > blockSize/4:
		return bytes.Clone(p)
	case len(p) > len(b.free):
		block := blocks.Get().(*[blockSize]byte)
		b.blocks, b.free = append(b.blocks, block), block[:]
	}
	n := copy(b.free, p)
	p, b.free = b.free[:n:n], b.free[n:]
	return p
}

func (b *batch) recycle() {
	for _, block := range b.blocks {
		blocks.Put(block)
	}
	clear(b.Msgs)
	msgs := b.Msgs[:0]
	*b = batch{}
	b.Msgs = msgs
	batches.Put(b)
}
