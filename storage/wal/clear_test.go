package wal_test

import (
	"sync"
	"testing"
	"testing/synctest"

	"petiole/internal/testkit/simfs"
	"petiole/storage/wal"
)

// TestClearAhead counts the file writes that small commits cause. A newly allocated segment file
// gets a few extra writes, which zero the space ahead of the log's end. A reused file gets none.
// The synctest bubble keeps the idle timer from writing a segment summary in between.
func TestClearAhead(t *testing.T) { synctest.Test(t, testClearAhead) }

func testClearAhead(t *testing.T) {
	disk := simfs.New(1)
	var mu sync.Mutex
	writes := map[string]int{}
	disk.SetHook(func(op simfs.Op, name string) error {
		if op == simfs.OpWrite {
			mu.Lock()
			writes[name]++
			mu.Unlock()
		}
		return nil
	})
	const segment = 256 << 10
	l := open(t, disk, func(o *wal.Options) { o.SegmentSize = segment })
	// fill fills the active segment with small commits, and returns the number of writes other than
	// the commits and the footer. The header is not counted, because it is written under another
	// name.
	fill := func(name string) int {
		t.Helper()
		commits := 0
		for before := l.Stats().Segments; l.Stats().Segments == before; commits++ {
			put(t, l, record(commits, 100))
		}
		commits-- // the last commit went to the next segment
		mu.Lock()
		defer mu.Unlock()
		return writes[name] - commits - 1
	}
	if got := fill(dir + "/0000000000000001.wal"); got != segment/(64<<10) {
		t.Errorf("a file that was only preallocated got %d writes beside the commits, want one for each 64 KiB", got)
	}
	if err := l.Trim(l.Applied()); err != nil { // recycle the file
		t.Fatal(err)
	}
	fill(dir + "/0000000000000002.wal")
	// Subtract the commit that the previous fill already wrote to this segment.
	if got := fill(dir+"/0000000000000003.wal") - 1; got != 0 {
		t.Errorf("a file that has been written before got %d writes beside the commits", got)
	}
}
