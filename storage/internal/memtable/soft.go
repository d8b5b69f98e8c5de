package memtable

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// softRun is a soft reference to the messages of one cached disk read. The next garbage collection
// clears it, so idle streams cache nothing. Five minutes after filtered consumers have read 100
// streams in turns, an edge has 8 MiB of anonymous memory (RssAnon). If collections left the
// messages cached, it would have 22 MiB.
//
// A weak.Pointer does not work here: its Value can block for most of a collection's mark phase, and
// a reader that blocks under a stream's lock stops all streams.
type softRun struct{ run atomic.Pointer[run] }

// maxSoft bounds the number of cached disk reads (softRun values) across all tables. The garbage
// collector counts them as live, so without a bound each cycle would let the heap grow further.
const maxSoft = 256

// softRuns is a ring of the newest softRun values of all tables.
var softRuns struct {
	sync.Mutex
	ring  [maxSoft]*softRun
	hand  int
	armed bool // clearSoftRuns is scheduled to run after the next garbage collection
}

func newSoftRun(r *run) *softRun {
	s := new(softRun)
	s.run.Store(r)
	all := &softRuns
	all.Lock()
	defer all.Unlock()
	all.ring[all.hand].clear()
	all.ring[all.hand] = s
	all.hand = (all.hand + 1) % maxSoft
	if !all.armed {
		all.armed = true
		runtime.AddCleanup(new(softRun), clearSoftRuns, struct{}{})
	}
	return s
}

func clearSoftRuns(struct{}) {
	softRuns.Lock()
	defer softRuns.Unlock()
	for _, s := range &softRuns.ring {
		s.clear()
	}
	softRuns.armed = false
}

// value returns the cached messages, or nil if s is nil or has been cleared.
func (s *softRun) value() *run {
	if s == nil {
		return nil
	}
	return s.run.Load()
}

func (s *softRun) clear() {
	if s != nil {
		s.run.Store(nil)
	}
}
