package msgstore

import (
	"runtime"
	"runtime/metrics"
)

const (
	// largeGarbage is the size of a transaction, in bytes, from which collectGarbage forces a
	// garbage collection after it.
	largeGarbage = 4 << 20
	// cheapScan is the largest scannable heap, in bytes, at which a garbage collection is cheap
	// enough to force. Message payloads hold no pointers, so they do not count as scannable.
	cheapScan = 16 << 20
)

// collectGarbage runs the garbage collector after a large transaction, if Options.ForceGC allows
// it. That frees bbolt's copy of the transaction's data at once. Otherwise the collector lets such
// copies grow as large as the live heap.
//
// An edge that stores messages of 8 MB peaks at 87 MiB of anonymous memory with the forced
// collection, and at 140 MiB without (peerbench -run large-message).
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
