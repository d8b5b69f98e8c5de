package live

import "sync"

// refresher refreshes a link for callers that must not take Link.work, such as the broker's callbacks.
type refresher struct {
	refresh func()

	mu      sync.Mutex // is taken last
	pending bool       // a goroutine is about to call refresh
	closed  bool
	running sync.WaitGroup
}

// soon calls refresh on another goroutine.
func (r *refresher) soon() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending || r.closed {
		return
	}
	r.pending = true
	r.running.Go(func() {
		r.mu.Lock()
		r.pending = false
		r.mu.Unlock()
		r.refresh()
	})
}

// close waits for the refreshes that have begun, and begins no more.
func (r *refresher) close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.running.Wait()
}
