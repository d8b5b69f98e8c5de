package peering

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/nats/broker"
)

// confirmationLife is the least time for which a part waits for its answer. None comes for a message that
// was dropped on the way. Publishers give up much earlier, so this only frees the memory.
const confirmationLife = time.Minute

// Confirmations holds the parts of confirmations for which one other node must answer. Its methods take that
// node's name for the reason of a failure.
type Confirmations struct {
	mu       sync.Mutex
	last     uint64 // the latest number
	new, old map[uint64]*broker.Part
	rotated  time.Time
}

// Track returns the number under which the node must answer for part.
func (r *Confirmations) Track(node string, part *broker.Part) (number uint64) {
	r.mu.Lock()
	var overdue map[uint64]*broker.Part
	if now := time.Now(); r.new == nil || now.Sub(r.rotated) > confirmationLife {
		overdue, r.old, r.new, r.rotated = r.old, r.new, map[uint64]*broker.Part{}, now
	}
	if r.last == 0 {
		r.last = rand.Uint64() // a late answer to an earlier session must match no part of this one
	}
	r.last++
	number = r.last
	r.new[number] = part
	r.mu.Unlock()
	failParts(node, overdue)
	return number
}

// Abandon fails all parts, because the connection to the node has ended.
func (r *Confirmations) Abandon(node string) {
	r.mu.Lock()
	older, newer := r.old, r.new
	r.old, r.new = nil, nil
	r.mu.Unlock()
	failParts(node, older)
	failParts(node, newer)
}

func failParts(node string, parts map[uint64]*broker.Part) {
	for _, part := range parts {
		part.Fail(broker.OutcomeUnknown, fmt.Sprintf("node %q has not answered", node))
	}
}

// ConfirmationAnswer returns the content of a frame of TypeConfirmation. lack is nil if the stream has the message.
func ConfirmationAnswer(number uint64, lack *broker.Lack) []byte {
	content := binary.AppendUvarint(make([]byte, 0, binary.MaxVarintLen64), number)
	if lack != nil {
		content = append(append(content, byte(lack.Cause)), lack.Reason...)
	}
	return content
}

// Frame handles a frame of TypeConfirmation.
func (r *Confirmations) Frame(content []byte) error {
	in := varint.NewReader(content)
	number, lack := in.Uint(), in.Rest()
	if in.Failed() {
		return fmt.Errorf("receipt: %w", ErrMalformed)
	}
	r.mu.Lock()
	part := r.new[number]
	if part == nil {
		part = r.old[number]
	}
	delete(r.new, number)
	delete(r.old, number)
	r.mu.Unlock()
	switch {
	case len(lack) == 0:
		part.Stored()
	case broker.Cause(lack[0]) == broker.RetryLater, broker.Cause(lack[0]) == broker.Rejected:
		part.Fail(broker.Cause(lack[0]), string(lack[1:]))
	default:
		part.Fail(broker.OutcomeUnknown, string(lack[1:]))
	}
	return nil
}
