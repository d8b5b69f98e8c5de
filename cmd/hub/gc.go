package main

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"
)

// Go's collector lets garbage grow as large as the live heap. With a large fleet most of that
// heap is the state of connections, which makes little garbage and would count twice. So the
// hub allows less garbage for that part, and the usual amount for the rest.
const (
	linkHeap       = 40_000 // live octets of an idle link, mostly QUIC and TLS
	linkGCPercent  = 25
	usualGCPercent = 100
)

// gcPercent returns the collector's target for a live heap that includes so many links.
func gcPercent(links int, live uint64) int {
	share := min(float64(links)*linkHeap/float64(max(live, 1)), 1)
	return usualGCPercent - int(share*(usualGCPercent-linkGCPercent))
}

// tuneGC adapts the collector to the number of links until stop is called. It does nothing
// if the user has set GOGC.
func tuneGC(links func() int) (stop func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		defer debug.SetGCPercent(usualGCPercent)
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		for current := usualGCPercent; ; {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			metrics.Read(live)
			if next := gcPercent(links(), live[0].Value.Uint64()); next != current {
				debug.SetGCPercent(next) // stops the world
				current = next
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}
