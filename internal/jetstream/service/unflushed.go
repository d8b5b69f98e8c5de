package service

import (
	"sync"
	"sync/atomic"
)

// Unflushed lists the memory streams whose acknowledgements wait for the end of a client's read, so that they share
// a write. The zero value is ready for use.
type Unflushed struct {
	waiting atomic.Bool // lets Flush skip the lock
	mu      sync.Mutex
	list    []*Intake
}

// add makes the stream hold its acknowledgements until the next Flush, which the caller's read loop must call.
func (u *Unflushed) add(in *Intake) {
	if u == nil || in.unflushed.Swap(true) {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.list = append(u.list, in)
	u.waiting.Store(true)
}

// Flush sends the acknowledgements. The caller holds no stream's lock.
func (u *Unflushed) Flush() {
	if !u.waiting.Load() {
		return
	}
	for _, in := range u.take() {
		in.r.Lock()
		in.unflushed.Store(false)
		in.pub.Flush()
		in.r.Unlock()
	}
}

func (u *Unflushed) take() (list []*Intake) {
	u.mu.Lock()
	defer u.mu.Unlock()
	list, u.list = u.list, nil
	u.waiting.Store(false)
	return list
}
