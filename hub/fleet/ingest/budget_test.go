package ingest

import (
	"context"
	"testing"
	"testing/synctest"
)

// A small batch does not overtake a large one, and a waiter that gives up blocks no other.
func TestBudgetServesInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudget(10)
		ctx, cancel := context.WithCancel(t.Context())
		results := make(chan error, 3)
		for _, w := range []struct {
			ctx context.Context
			n   int64
		}{{t.Context(), 8}, {ctx, 99}, {t.Context(), 1}} {
			go func() { results <- b.take(w.ctx, w.n) }()
			synctest.Wait()
		}
		if len(results) != 1 || b.used() != 8 {
			t.Errorf("%d are served, with %d bytes", len(results), b.used())
		}
		cancel()
		synctest.Wait()
		b.give(8)
		if len(results) != 3 || b.used() != 1 {
			t.Errorf("%d have returned, and %d bytes are used", len(results), b.used())
		}
	})
}
