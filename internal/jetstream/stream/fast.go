package stream

import (
	"encoding/binary"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// ended lists the fast batches that were ended because one of their messages was refused. Later
// messages of such a batch may already be in the log, and must not be stored after the gap. The
// list needs only one entry per slot (see [command.FastSlots]), because no other batch can use a
// batch's slot while any of its messages is in flight.
type ended struct {
	batches map[uint64]uint64 // batch number by slot
	dirty   bool              // changed since the last checkpoint
}

func (e *ended) has(batch uint64) bool { return e.batches[batch%command.FastSlots] == batch }

func (e *ended) add(batch uint64) {
	if e.batches == nil {
		e.batches = map[uint64]uint64{}
	}
	e.batches[batch%command.FastSlots] = batch
	e.dirty = true
}

func (e *ended) appendTo(dst []byte) []byte {
	list := make([]uint64, 0, len(e.batches))
	for _, batch := range e.batches {
		list = append(list, batch)
	}
	slices.Sort(list)
	for _, batch := range list {
		dst = binary.AppendUvarint(dst, batch)
	}
	return dst
}

func (e *ended) decode(b []byte) bool {
	for len(b) > 0 {
		batch, n := binary.Uvarint(b)
		if n <= 0 {
			return false
		}
		e.add(batch)
		b = b[n:]
	}
	e.dirty = false
	return true
}

// fast stores a message of a fast batch. A refused message ends its batch, unless the batch accepts
// gaps.
func (m *Machine) fast(c *command.Fast, r *Result) error {
	if c.Batch == 0 {
		return m.publish(&c.Publish, true, r)
	}
	if m.ended.has(c.Batch) {
		r.Refused = api.ErrBatchPublishUnknownBatchID
		return nil
	}
	err := m.publish(&c.Publish, true, r)
	if r.Refused != nil {
		m.ended.add(c.Batch)
	}
	return err
}
