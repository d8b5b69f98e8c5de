package ingest

import (
	"container/list"
	"context"
	"sync"
)

// budget limits a number of bytes. Callers that wait are served in order, and only those that get
// their bytes are woken: thousands of exports may wait at once.
type budget struct {
	whole int64

	mu      sync.Mutex
	free    int64
	waiting list.List // of *waiter
}

type waiter struct {
	n       int64
	granted chan struct{}
}

func newBudget(n int64) *budget { return &budget{whole: n, free: n} }

// take waits until n bytes of the budget are free, and acquires them. If n is above the budget's
// capacity, it acquires the whole budget.
func (b *budget) take(ctx context.Context, n int64) error {
	n = min(n, b.whole)
	b.mu.Lock()
	if b.free >= n && b.waiting.Len() == 0 {
		b.free -= n
		b.mu.Unlock()
		return nil
	}
	c := &waiter{n, make(chan struct{})}
	place := b.waiting.PushBack(c)
	b.mu.Unlock()
	select {
	case <-c.granted:
		return nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	select {
	case <-c.granted:
		b.free += n
	default:
		b.waiting.Remove(place)
	}
	b.grant()
	return context.Cause(ctx)
}

// takeBoth acquires bytes from both budgets, or from neither. It fails if ctx has ended.
func takeBoth(ctx context.Context, own, total *budget, ofOwn, ofTotal int64) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := own.take(ctx, ofOwn); err != nil {
		return err
	}
	err := total.take(ctx, ofTotal)
	if err != nil {
		own.give(ofOwn)
	}
	return err
}

// used returns how many bytes are in use.
func (b *budget) used() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.whole - b.free
}

func (b *budget) give(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.free += min(n, b.whole)
	b.grant()
}

// grant serves the waiters whose bytes are free. The caller holds mu.
func (b *budget) grant() {
	for first := b.waiting.Front(); first != nil; first = b.waiting.Front() {
		w := first.Value.(*waiter)
		if w.n > b.free {
			return
		}
		b.free -= w.n
		b.waiting.Remove(first)
		close(w.granted)
	}
}
