package memtable

import (
	"iter"
	"slices"
	"sync"
)

// A chunk covers 256 consecutive sequences. Shifting a sequence right by chunkShift gives its
// chunk's number.
const (
	chunkShift = 8
	chunkLen   = 1 << chunkShift
)

// chunk holds the messages of chunkLen consecutive sequences. It starts with one slot per sequence.
// Once most slots are empty, it is packed: only the slots in use are kept. Otherwise one remaining
// message would keep the slots of 255 removed messages in memory.
type chunk struct {
	live  int
	slots []slot
	// places holds, for each slot, the offset of its sequence from the chunk's first sequence, in
	// ascending order. It is nil until the chunk has dropped its empty slots (see packed).
	places []uint8
}

var chunkPool = sync.Pool{New: func() any { return &chunk{slots: make([]slot, chunkLen)} }}

func newChunk() *chunk { return chunkPool.Get().(*chunk) }

func (c *chunk) release() {
	if c != nil && c.places == nil {
		c.live = 0
		clear(c.slots)
		chunkPool.Put(c)
	}
}

// slot returns the slot of seq, which may be empty. It returns nil if the chunk has dropped that
// slot (see packed).
func (c *chunk) slot(seq uint64) *slot {
	if c.places == nil {
		return &c.slots[seq%chunkLen]
	}
	if i, ok := slices.BinarySearch(c.places, uint8(seq%chunkLen)); ok {
		return &c.slots[i]
	}
	return nil
}

// place returns the offset of the i-th slot's sequence from the chunk's first sequence.
func (c *chunk) place(i int) uint64 {
	if c.places == nil {
		return uint64(i)
	}
	return uint64(c.places[i])
}

// packed returns a smaller replacement for c if at most a quarter of its slots are in use, and c
// otherwise. No message may be added to a packed chunk.
func (c *chunk) packed() *chunk {
	if c == nil || c.live > len(c.slots)/4 {
		return c
	}
	p := &chunk{live: c.live, slots: make([]slot, 0, c.live), places: make([]uint8, 0, c.live)}
	for i := range c.slots {
		if c.slots[i].subj != nil {
			p.slots, p.places = append(p.slots, c.slots[i]), append(p.places, uint8(c.place(i)))
		}
	}
	c.release()
	return p
}

type chunkRef struct {
	no uint64 // sequence >> chunkShift
	c  *chunk // nil once all of the chunk's messages are removed
}

// seq returns the sequence of the i-th slot.
func (r chunkRef) seq(i int) uint64 { return r.no<<chunkShift + r.c.place(i) }

// messages yields the sequence and slot of each message in the set, in ascending order.
func (s *set) messages() iter.Seq2[uint64, *slot] {
	return func(yield func(uint64, *slot) bool) {
		for _, r := range s.chunks {
			for i := 0; r.c != nil && i < len(r.c.slots); i++ {
				if sl := &r.c.slots[i]; sl.subj != nil && !yield(r.seq(i), sl) {
					return
				}
			}
		}
	}
}
