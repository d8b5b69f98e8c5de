package effort

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"testing"
	"time"
)

// HeapWatch samples the live heap in real time.
type HeapWatch struct{ peak atomic.Int64 }

// WatchHeap starts a watch that ends with the test. Call it outside of simulated time.
func WatchHeap(t testing.TB) *HeapWatch {
	w := &HeapWatch{}
	ticker := time.NewTicker(10 * time.Millisecond)
	go func() {
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				w.sample()
			case <-t.Context().Done():
				return
			}
		}
	}()
	return w
}

// Growth runs work, and returns by how many bytes the live heap has grown at most. Judge that only if [Idle] is true.
func (w *HeapWatch) Growth(work func()) int64 {
	if Idle() { // only a collection measures the live heap
		defer debug.SetGCPercent(debug.SetGCPercent(20))
	}
	runtime.GC()
	w.peak.Store(0)
	before := w.sample()
	work()
	runtime.GC()
	w.sample()
	return w.peak.Load() - before
}

// sample returns the bytes that the latest collection has found alive, and raises the peak to them.
func (w *HeapWatch) sample() int64 {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(samples)
	live := int64(samples[0].Value.Uint64())
	for peak := w.peak.Load(); live > peak && !w.peak.CompareAndSwap(peak, live); {
		peak = w.peak.Load()
	}
	return live
}
