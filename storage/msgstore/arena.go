package msgstore

import "sync"

const (
	// arenaSize is the unit in which a checkpoint allocates encoded values;
	// bbolt keeps them until the transaction ends.
	arenaSize = 256 << 10
	// largeBlock is that unit for large values. It has room for a message of the default maximum size.
	largeBlock = 1<<20 + 64<<10
)

// arena hands out byte slices that live as long as a transaction.
type arena struct {
	normal, large blocks
	small         int // bytes allocated outside the blocks, so that a small checkpoint needs no whole block
}

// arenas passes the blocks of a checkpoint on to the next one, unless the garbage collector comes first.
var arenas = sync.Pool{New: func() any { return new(arena) }}

// borrow gives an empty arena the blocks of an earlier one. Call giveBack after the last transaction.
func (a *arena) borrow() (giveBack func()) {
	kept := arenas.Get().(*arena)
	*a = *kept
	return func() {
		a.reset()
		*kept, *a = arena{normal: a.normal, large: a.large}, arena{}
		arenas.Put(kept)
	}
}

// take returns an empty slice with capacity n.
func (a *arena) take(n int) []byte {
	switch {
	case n > largeBlock:
		return make([]byte, 0, n)
	case n > arenaSize/4:
		return a.large.take(n, largeBlock)
	case a.small+n <= arenaSize/16:
		a.small += n
		return make([]byte, 0, n)
	}
	return a.normal.take(n, arenaSize)
}

// reset makes all blocks reusable. The transaction must have ended.
func (a *arena) reset() {
	a.normal, a.large = blocks{all: a.normal.all}, blocks{all: a.large.all}
}

// blocks are an arena's allocations of one size.
type blocks struct {
	all  [][]byte
	next int    // index of the first unused block
	free []byte // the unused rest of the block before it
}

func (b *blocks) take(n, size int) []byte {
	if len(b.free) < n {
		if b.next == len(b.all) {
			b.all = append(b.all, make([]byte, size))
		}
		b.free = b.all[b.next]
		b.next++
	}
	v := b.free[:0:n]
	b.free = b.free[n:]
	return v
}
