package traffic

import (
	"context"
	"sync"
)

// Signal wakes the goroutines that wait for a change. The lock of the changing state guards it.
type Signal struct{ c chan struct{} }

// Wait returns a channel that the next call of wake closes.
func (s *Signal) Wait() <-chan struct{} {
	if s.c == nil {
		s.c = make(chan struct{})
	}
	return s.c
}

// Wake ends all waits.
func (s *Signal) Wake() {
	if s.c != nil {
		close(s.c)
		s.c = nil
	}
}

// Until waits until done returns true. It calls done with mu held, after each wake. It
// reports false if ctx ends first.
func (s *Signal) Until(ctx context.Context, mu *sync.Mutex, done func() bool) bool {
	for {
		mu.Lock()
		if done() {
			mu.Unlock()
			return true
		}
		progress := s.Wait()
		mu.Unlock()
		select {
		case <-progress:
		case <-ctx.Done():
			return false
		}
	}
}
