package broker

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"
)

// maxHashWait replaces the login timeout of a client that waits in a [hashQueue]. The delay is not the client's.
const maxHashWait = time.Minute

// hashQueue runs at most one comparison with a slow hash on each core. If all ran at once after a power cut, none
// would end before its client gives up. The newest login goes first, because its client will wait longest.
// The zero value is ready.
type hashQueue struct {
	mu      sync.Mutex
	running int
	waiting []chan struct{} // oldest first; closing one hands it a place
}

// compare reports whether got matches a slow hash. It reports false if ctx ends before its turn.
// If it has to wait, it calls during, which must call wait once and return after it.
func (q *hashQueue) compare(ctx context.Context, hash, got string, during func(wait func())) bool {
	if turn := q.join(); turn != nil {
		during(func() {
			select {
			case <-turn:
			case <-ctx.Done():
			}
		})
		if q.withdraw(turn) {
			return false
		}
	}
	defer q.leave()
	return ctx.Err() == nil && matches(hash, got)
}

// justWait is the argument of [hashQueue.compare] for a caller that has nothing to do meanwhile.
func justWait(wait func()) { wait() }

// join takes a free place and returns nil, or else returns the channel that announces one.
func (q *hashQueue) join() chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.running < runtime.GOMAXPROCS(0) {
		q.running++
		return nil
	}
	turn := make(chan struct{})
	q.waiting = append(q.waiting, turn)
	return turn
}

// withdraw ends a wait. It reports false if the turn has come, so that the caller has a place.
func (q *hashQueue) withdraw(turn chan struct{}) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.waiting, turn)
	if i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
	}
	return i >= 0
}

// leave hands the caller's place on.
func (q *hashQueue) leave() {
	q.mu.Lock()
	defer q.mu.Unlock()
	last := len(q.waiting) - 1
	if last < 0 {
		q.running--
		return
	}
	close(q.waiting[last])
	q.waiting = slices.Delete(q.waiting, last, last+1)
}

// slowComparison returns the client's [identity.compareSlow]. during is as for [hashQueue.compare].
func (c *client) slowComparison(during func(wait func())) func(hash, got string) bool {
	return func(hash, got string) bool {
		return c.srv.hashes.compare(c.context(), hash, got, func(wait func()) {
			c.extendLoginTimeout()
			during(wait)
		})
	}
}

func (c *client) extendLoginTimeout() {
	timeout := max(maxHashWait, c.listener(c.srv.set.Load()).authTimeout)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.authDue != nil && c.awaiting.Load() {
		c.authDue.Reset(timeout)
	}
}
