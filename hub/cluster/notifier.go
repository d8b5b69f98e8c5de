package cluster

import (
	"context"
	"sync"
	"sync/atomic"

	"petiole/internal/jetstream/lifecycle"
)

// notifier wakes waiters and watchers after a change. It coalesces changes in quick succession.
type notifier struct {
	raised       lifecycle.Signal
	beyondValues atomic.Bool // a change since the last release was not one of values alone

	mu       sync.Mutex
	wake     chan struct{}
	watchers map[*func()]topics
}

// topics says which changes a watcher wants.
type topics int

const (
	allChanges topics = iota
	exceptValues
)

func newNotifier() *notifier {
	return &notifier{raised: lifecycle.NewSignal(), wake: make(chan struct{}), watchers: map[*func()]topics{}}
}

// raise signals a change. It never blocks, and may be called under any lock.
func (n *notifier) raise() {
	n.beyondValues.Store(true)
	n.raised.Wake()
}

// raiseValues is like raise, for a change of the meta state's values alone.
func (n *notifier) raiseValues() { n.raised.Wake() }

// next returns a channel that is closed after the next change.
func (n *notifier) next() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.wake
}

func (n *notifier) watch(wants topics, fn func()) (cancel func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.watchers[&fn] = wants
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.watchers, &fn)
	}
}

// run notifies the waiters and watchers of changes until ctx ends. Before each notification it
// calls the function first.
func (n *notifier) run(ctx context.Context, first func()) {
	for {
		select {
		case <-n.raised:
		case <-ctx.Done():
			return
		}
		first()
		for _, fn := range n.release() {
			(*fn)()
		}
	}
}

func (n *notifier) release() (watchers []*func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.wake)
	n.wake = make(chan struct{})
	beyondValues := n.beyondValues.Swap(false)
	for fn, wants := range n.watchers {
		if beyondValues || wants == allChanges {
			watchers = append(watchers, fn)
		}
	}
	return watchers
}
