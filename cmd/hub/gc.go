package main

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"
)

// By default Go's collector lets garbage grow as large as the live heap. On a hub with many edges,
// most of the live heap is the state of their connections. That state produces little garbage, yet
// the default would double the memory that it needs. So the hub allows less garbage for that part
// of the heap, and the usual amount for the rest.
//
// An idle edge takes 90 KB of the hub's memory with this tuning, and over 110 KB without. To compare,
// run test/faults/quiet -cases memory with GOGC unset and with GOGC=100.
const (
	linkHeap       = 58_000 // live heap bytes of an idle link, mostly QUIC and TLS
	linkGCPercent  = 15
	usualGCPercent = 100
)

// gcPercent returns the GOGC percentage for a live heap that includes the state of the given number
// of edge connections.
func gcPercent(links int, live uint64) int {
	share := min(float64(links)*linkHeap/float64(max(live, 1)), 1)
	return usualGCPercent - int(share*(usualGCPercent-linkGCPercent))
}

const (
	handshakeGarbage = 1 << 20 // bytes that a new edge connection may allocate without making the hub count as busy
	crowdLinks       = 20      // new links in a second that tell a crowd from a few stalled handshakes
	busySeconds      = 5
)

// pacer chooses the garbage collector's GOGC percentage. A busy hub gets the usual percentage,
// because with the lowered one the collector would scan all edge connections up to seven times as
// often.
type pacer struct {
	links     int
	allocated uint64
	load      int // how busy the hub is: goes up by one for each second with enough garbage to trigger a collection at the lowest GOGC percentage, and down by one for any other second
}

// next returns the GOGC percentage to use. It is called once a second, with the total bytes
// allocated. crowded says that several edges connect at once.
func (p *pacer) next(links int, crowded bool, live, allocated uint64) int {
	added := max(links-p.links, 0)
	garbage := float64(allocated-p.allocated) - float64(added)*handshakeGarbage
	p.links, p.allocated = links, allocated
	switch {
	case crowded && added >= crowdLinks:
		p.load = 2 * busySeconds
	case garbage > float64(live)*linkGCPercent/100:
		p.load = min(p.load+1, 2*busySeconds)
	default:
		p.load = max(p.load-1, 0)
	}
	if p.load >= busySeconds {
		return usualGCPercent
	}
	return gcPercent(links, live)
}

// tuneGC keeps adjusting GOGC to the number of connected edges, which links returns, until stop is
// called. It does nothing if the user has set GOGC.
func tuneGC(links func() int, crowded func() bool) (stop func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		defer debug.SetGCPercent(usualGCPercent)
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		var p pacer
		heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
		for current := usualGCPercent; ; {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			metrics.Read(heap)
			next := p.next(links(), crowded(), heap[0].Value.Uint64(), heap[1].Value.Uint64())
			if next != current {
				debug.SetGCPercent(next) // this call briefly pauses all goroutines
				current = next
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}
