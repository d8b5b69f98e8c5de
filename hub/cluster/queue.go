package cluster

import (
	"context"
	"sync"
	"time"

	"petiole/hub/meta"
)

// queue hands out keys in order, each to one worker at a time. A key that is added while it is
// worked on is handed out again.
type queue struct {
	wake chan struct{}

	mu      sync.Mutex
	order   []meta.Key
	wanted  map[meta.Key]bool
	running map[meta.Key]bool
	later   map[meta.Key]time.Time
}

func newQueue() *queue {
	return &queue{wake: make(chan struct{}, 1), wanted: map[meta.Key]bool{}, running: map[meta.Key]bool{}, later: map[meta.Key]time.Time{}}
}

func (q *queue) add(keys ...meta.Key) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, k := range keys {
		q.addLocked(k)
	}
}

func (q *queue) addLocked(k meta.Key) {
	if !q.wanted[k] && !q.running[k] {
		q.order = append(q.order, k)
		poke(q.wake)
	}
	q.wanted[k] = true
	delete(q.later, k)
}

// addDue adds the keys whose delay has passed.
func (q *queue) addDue() {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for k, at := range q.later {
		if !at.After(now) {
			q.addLocked(k)
		}
	}
}

// work calls fn for keys until ctx ends. fn returns when it wants the key again, or 0.
func (q *queue) work(ctx context.Context, fn func(meta.Key) time.Duration) {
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

func (q *queue) take() (k meta.Key, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.order) == 0 {
		return k, false
	}
	if k, q.order = q.order[0], q.order[1:]; len(q.order) > 0 {
		poke(q.wake)
	}
	delete(q.wanted, k)
	q.running[k] = true
	return k, true
}

func (q *queue) finish(k meta.Key, again time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if delete(q.running, k); q.wanted[k] {
		q.order = append(q.order, k)
	} else if again > 0 {
		q.later[k] = time.Now().Add(again)
	}
}
