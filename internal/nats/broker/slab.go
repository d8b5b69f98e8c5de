package broker

import (
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"weak"
)

// slab is a pooled buffer. Outbound queues refer to pieces of slabs; a slab
// returns to its pool when the last reference is gone. A large payload is put
// into one slab that the queues of all its receivers refer to.
type slab struct {
	b    []byte
	refs atomic.Int32
}

const (
	minSlabBits = 11 // 2 KiB
	maxSlabBits = 21 // 2 MiB: a message of the default maximum payload fits twice
	maxTail     = 64 << 10
)

var slabPools [maxSlabBits - minSlabBits + 1]sync.Pool

var largeSlabs largePool

// largePool keeps free slabs above the largest class until the next garbage collection.
//
// Without a pool, a core message of 4 MiB takes twice the CPU time. A sync.Pool keeps a slab for
// each processor: with GOMAXPROCS=8 such messages peak at 52 to 65 MiB of anonymous memory instead
// of 43. Stored messages of 8 MB (peerbench -run large-message) peak at 92 to 100 MiB instead of 85.
type largePool struct {
	mu   sync.Mutex
	free []weak.Pointer[slab]
}

// get returns a pooled buffer whose capacity is between n and 2n bytes. It discards the buffers of
// other sizes that it meets while it searches the pool.
func (p *largePool) get(n int) *slab {
	p.mu.Lock()
	for last, v := range slices.Backward(p.free) {
		s := v.Value()
		p.free = p.free[:last]
		if s != nil && cap(s.b) >= n && cap(s.b) <= 2*n {
			p.mu.Unlock()
			return s
		}
	}
	p.mu.Unlock()
	return &slab{b: make([]byte, 0, n)}
}

func (p *largePool) put(s *slab) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free = append(p.free, weak.Make(s))
}

// newSlab returns an empty slab with room for n bytes and one reference.
func newSlab(n int) *slab {
	class := max(bits.Len(uint(max(n, 1)-1)), minSlabBits)
	if class > maxSlabBits {
		s := largeSlabs.get(n)
		s.refs.Store(1)
		return s
	}
	s, _ := slabPools[class-minSlabBits].Get().(*slab)
	if s == nil {
		s = &slab{b: make([]byte, 0, 1<<class)}
	}
	s.refs.Store(1)
	return s
}

// release drops one reference to the buffer. With the last one, the buffer returns to its pool.
func (s *slab) release() {
	if s.refs.Add(-1) > 0 {
		return
	}
	class := bits.Len(uint(cap(s.b) - 1))
	if class > maxSlabBits {
		s.b = s.b[:0]
		largeSlabs.put(s)
		return
	}
	if class < minSlabBits || class > maxSlabBits || cap(s.b) != 1<<class {
		return
	}
	s.b = s.b[:0]
	slabPools[class-minSlabBits].Put(s)
}

// seg is a slice of a pooled buffer that is queued for writing to a client.
type seg struct {
	own *slab
	b   []byte
}
