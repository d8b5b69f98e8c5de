package cluster

import (
	"context"
	"sync"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
)

// queue is a FIFO work queue that gives each key to one worker at a time. A key that is added while
// a worker has it is queued again afterwards.
type queue struct {
	wake lifecycle.Signal

	mu      sync.Mutex
	order   []accounts.StreamID
	wanted  map[accounts.StreamID]bool
	running map[accounts.StreamID]bool
	later   map[accounts.StreamID]postponed
}

// The delay before a stream's key is retried doubles from minRetry to maxRetry. Adding the key to
// the queue again resets the delay.
const minRetry, maxRetry = tick / 2, time.Second

type postponed struct {
	at    time.Time // when the retry is due; zero once the key has been queued again
	delay retry.Backoff
}

func newQueue() *queue {
	return &queue{wake: lifecycle.NewSignal(), wanted: map[accounts.StreamID]bool{}, running: map[accounts.StreamID]bool{}, later: map[accounts.StreamID]postponed{}}
}

func (q *queue) add(keys ...accounts.StreamID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, k := range keys {
		delete(q.later, k)
		q.addLocked(k)
	}
}

func (q *queue) addLocked(k accounts.StreamID) {
	if !q.wanted[k] && !q.running[k] {
		q.order = append(q.order, k)
		q.wake.Wake()
	}
	q.wanted[k] = true
}

// addDue queues the keys whose retry delay has passed.
func (q *queue) addDue() {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for k, r := range q.later {
		if !r.at.IsZero() && !r.at.After(now) {
			q.later[k] = postponed{delay: r.delay}
			q.addLocked(k)
		}
	}
}

// work calls fn for queued keys until ctx ends. fn returns true to have the key retried later.
func (q *queue) work(ctx context.Context, fn func(accounts.StreamID) bool) {
	for ctx.Err() == nil {
		if k, ok := q.take(); ok {
			q.finish(k, fn(k))
			continue
		}
		select {
		case <-q.wake:
		case <-ctx.Done():
		}
	}
}

func (q *queue) take() (k accounts.StreamID, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.order) == 0 {
		return k, false
	}
	k, q.order = q.order[0], q.order[1:]
	if len(q.order) > 0 {
		q.wake.Wake()
	}
	delete(q.wanted, k)
	q.running[k] = true
	return k, true
}

func (q *queue) finish(k accounts.StreamID, again bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.running, k)
	if q.wanted[k] {
		q.order = append(q.order, k)
	} else if again {
		p := q.later[k]
		p.at = time.Now().Add(p.delay.Next(minRetry, maxRetry))
		q.later[k] = p
	} else {
		delete(q.later, k)
	}
}
