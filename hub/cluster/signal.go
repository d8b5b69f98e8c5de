package cluster

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// signal tells waiters and watchers that something has changed. It merges changes that come fast.
type signal struct {
	raised chan struct{}

	mu       sync.Mutex
	wake     chan struct{}
	watchers map[*func()]struct{}
}

func newSignal() *signal {
	return &signal{raised: make(chan struct{}, 1), wake: make(chan struct{}), watchers: map[*func()]struct{}{}}
}

// raise never blocks, and may be called under any lock.
func (s *signal) raise() { poke(s.raised) }

func poke(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// next returns a channel that is closed after the next change.
func (s *signal) next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.wake
}

func (s *signal) watch(fn func()) (cancel func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watchers[&fn] = struct{}{}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.watchers, &fn)
	}
}

// run delivers changes until ctx ends. It calls first before it tells anybody else.
func (s *signal) run(ctx context.Context, first func()) {
	for {
		select {
		case <-s.raised:
		case <-ctx.Done():
			return
		}
		first()
		for _, fn := range s.release() {
			(*fn)()
		}
	}
}

func (s *signal) release() (watchers []*func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.wake)
	s.wake = make(chan struct{})
	return slices.Collect(maps.Keys(s.watchers))
}
