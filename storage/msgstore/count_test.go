package msgstore

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"petiole/storage"
	"petiole/storage/internal/memtable"
)

// interleaved is a context that runs a step of the writer whenever a count checks it.
type interleaved struct {
	context.Context
	step func()
}

func (c *interleaved) Err() error {
	c.step()
	return nil
}

// A count is exact, whatever is stored, removed, checkpointed or evicted between its steps.
func TestCountBesideTheWriter(t *testing.T) {
	for seed := range uint64(40) {
		r, s := rand.New(rand.NewPCG(seed, 1)), openFast(t, t.TempDir())
		if seed%2 == 0 {
			memtable.SetSubjectLimit(s.Table, 1)
		}
		subject := func() string { return fmt.Sprintf("s.%d.%d", r.IntN(1+r.IntN(40)), r.IntN(2)) }
		for range 600 {
			put(t, s, subject(), "x")
		}
		checkpoint(t, s, 1)
		ctx := &interleaved{t.Context(), func() {
			put(t, s, subject(), "x")
			s.Remove(1 + r.Uint64N(s.State().Last))
			switch r.IntN(6) {
			case 0:
				s.Purge(subject(), 0, r.Uint64N(2))
			case 1:
				s.Trim(subject(), 0, r.Uint64N(10))
			case 2:
				s.Trim("", 0, 10)
			case 3:
				checkpoint(t, s, s.Applied()+1)
			}
		}}
		f, from := storage.Filter{Patterns: []string{"s.*.0", "s.1.*", "s.2.1"}}, r.Uint64N(1+r.Uint64N(600))
		finish := s.Count(ctx, f, from)
		ctx.step()
		ctx.step = func() {}
		if got, ok := finish(); !ok || got != s.NumPending(f, from) {
			t.Fatalf("seed %d: counted %d, %v, want %d", seed, got, ok, s.NumPending(f, from))
		}
		finish = s.Count(ctx, f, from)
		s.Purge("", 0, 0)
		if _, ok := finish(); ok {
			t.Fatal("a count has outlasted a full purge")
		}
	}
}

func TestCountsQuickly(t *testing.T) {
	s := openFast(t, t.TempDir())
	fillMessages(t, s, 20_000, 0, "a")
	for _, c := range []struct {
		pattern string
		from    uint64
		want    bool
	}{{"s.*", 1, true}, {"s.*", 10_000, false}, {"s.*", 19_000, true}, {"s.1", 10_000, true}, {">", 10_000, true}} {
		if got := s.CountsQuickly(storage.Filter{Patterns: []string{c.pattern}}, c.from); got != c.want {
			t.Errorf("%s from %d: %v", c.pattern, c.from, got)
		}
	}
}
