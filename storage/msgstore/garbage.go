package msgstore

import (
	"runtime"
	"runtime/metrics"
)

const (
	// largeGarbage is the size of a transaction, in bytes, from which a collection follows it.
	largeGarbage = 4 << 20
	// cheapScan is the most scannable heap, in bytes, at which a collection is cheap enough to force.
	// Payloads hold no pointers and do not count.
	cheapScan = 16 << 20
)

// collectGarbage frees bbolt's copy of a large transaction at once, if Options.ForceGC allows it.
// Otherwise the collector lets such copies grow as large as the live heap.
//
// An edge that stores messages of 8 MB peaks at 87 MiB of anonymous memory with it, and at 140 MiB
// without (peerbench -run large-message).
func (s *Store) collectGarbage(written int) {
	if !s.forceGC || written < largeGarbage {
		return
	}
	scan := []metrics.Sample{{Name: "/gc/scan/heap:bytes"}}
	metrics.Read(scan)
	if v := scan[0].Value; v.Kind() == metrics.KindUint64 && v.Uint64() <= cheapScan {
		runtime.GC()
	}
}
