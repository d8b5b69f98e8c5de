package memtable

import (
	"runtime"
	"testing"
)

func TestSoftRunsAreBounded(t *testing.T) {
	oldest := newSoftRun(new(run))
	for range maxSoft {
		newSoftRun(new(run))
	}
	if oldest.value() != nil {
		t.Errorf("more than %d runs are cached", maxSoft)
	}
}

// A garbage collection must clear the cached messages. The test hangs if it does not.
func TestCollectionClearsSoftRuns(*testing.T) {
	for range 2 {
		for s := newSoftRun(new(run)); s.value() != nil; {
			runtime.GC()
		}
	}
}
