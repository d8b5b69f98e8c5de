package lanes

import (
	"sync"
	"sync/atomic"
	"time"
)

// The most bytes that all queues of a program may hold together.
const (
	HubMemory  = 256 << 20
	EdgeMemory = 96 << 20
)

// The bytes that a queued message needs besides its subjects and payload.
const (
	itemBytes   = 160 // in each queue
	sharedBytes = 208 // once
	// A message of a pack needs none of that, until a handover unpacks it. It counts most of it in advance.
	packedBytes = 288
)

// DropMemory is the reason for the drops beyond [Memory.Limit].
const DropMemory = "the link's queues had reached their limit on memory, and this one was among the longest; publish less at a time"

// Memory bounds the queues of all links of a hub's node, or of an edge. A message that waits for
// several edges counts once.
type Memory struct {
	Limit atomic.Int64  // in bytes
	Sets  func() []*Set // returns the lanes of all links

	used     atomic.Int64
	shedding sync.Mutex // lets only one goroutine at a time run shed
}

// Used returns the bytes that all queues hold.
func (b *Memory) Used() int64 { return b.used.Load() }

func (b *Memory) hold(m *Item) {
	n := itemBytes + m.pack.memory()
	if m.Msg.Hold() {
		n += sharedBytes + m.Msg.Size()
	}
	b.used.Add(int64(n))
}

func (b *Memory) release(m *Item) {
	n := itemBytes + m.pack.memory()
	if m.Msg.Release() {
		n += sharedBytes + m.Msg.Size()
	}
	b.used.Add(-int64(n))
}

// Shed shortens the longest queues until all are within the limit. Call it with no lock of a Set.
func (b *Memory) Shed() {
	if b.used.Load() <= b.Limit.Load() || !b.shedding.TryLock() {
		return
	}
	defer b.shedding.Unlock()
	sets, level := b.Sets(), 0
	for _, s := range sets {
		s.eachLane(func(ln *lane) { level = max(level, ln.bytes) })
	}
	for level > 0 && b.used.Load() > b.Limit.Load() {
		level = level * 3 / 4 // frees enough that the next message need not look at all links again
		for _, s := range sets {
			s.eachLane(func(ln *lane) {
				ln.trim(level, DropMemory, time.Now())
				ln.resume()
			})
		}
	}
}
