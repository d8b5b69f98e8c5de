package ingest

import (
	"context"
	"sync"
)

// budget is a semaphore that counts bytes.
type budget struct {
	mu    sync.Mutex
	free  int64
	whole int64
	freed chan struct{} // closed and replaced when bytes are released
}

func newBudget(n int64) *budget {
	return &budget{free: n, whole: n, freed: make(chan struct{})}
}

// take waits until n bytes of the budget are free, and acquires them. If n is above the budget's
// capacity, it acquires the whole budget.
func (b *budget) take(ctx context.Context, n int64) error {
	n = min(n, b.whole)
	for {
		b.mu.Lock()
		if b.free >= n {
			b.free -= n
			b.mu.Unlock()
			return nil
		}
		freed := b.freed
		b.mu.Unlock()
		select {
		case <-freed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// takeBoth acquires n bytes from both budgets, or from neither. It fails if ctx has ended.
func takeBoth(ctx context.Context, own, total *budget, n int64) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := own.take(ctx, n); err != nil {
		return err
	}
	err := total.take(ctx, n)
	if err != nil {
		own.give(n)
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
	n = min(n, b.whole)
	b.mu.Lock()
	b.free += n
	close(b.freed)
	b.freed = make(chan struct{})
	b.mu.Unlock()
}
