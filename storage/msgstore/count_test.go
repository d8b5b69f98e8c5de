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
		change := func() {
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
		}
		ctx := &interleaved{t.Context(), change}
		f, from := storage.Filter{Patterns: []string{"s.*.0", "s.1.*", "s.2.1"}}, r.Uint64N(1+r.Uint64N(600))
		finish := s.Count(ctx, f, from)
		ctx.step()
		ctx.step = func() {}
		if got, ok := finish(); !ok || got != countByReading(t, s, f, from) {
			t.Fatalf("seed %d: counted %d, %v, want %d", seed, got, ok, countByReading(t, s, f, from))
		}
		s.Count(ctx, f, 0)() // the store keeps this total, and follows the changes
		for range 20 {
			change()
			for _, from := range []uint64{0, from} {
				if got, want := s.NumPending(f, from), countByReading(t, s, f, from); got != want {
					t.Fatalf("seed %d: %d are pending from %d, want %d", seed, got, from, want)
				}
			}
		}
		finish = s.Count(ctx, f, from)
		s.Purge("", 0, 0)
		if _, ok := finish(); ok {
			t.Fatal("a count has outlasted a full purge")
		}
	}
}

func countByReading(t *testing.T, s *Store, f storage.Filter, from uint64) (n uint64) {
	noError(t, s.Range(from, func(m storage.Message) bool {
		if f.Match(m.Subject) {
			n++
		}
		return true
	}))
	return n
}

func TestLongCountIsMadeOnce(t *testing.T) {
	s := openFast(t, t.TempDir())
	for i := range 5000 {
		put(t, s, fmt.Sprintf("s.%d", i), "x")
	}
	f := storage.Filter{Patterns: []string{"s.*"}}
	expect := func(when string, from uint64, quick bool) {
		t.Helper()
		if s.CountsQuickly(f, from) != quick || s.NumPending(f, from) != countByReading(t, s, f, from) {
			t.Errorf("%s: %d are pending from %d; quickly: %v", when, s.NumPending(f, from), from, !quick)
		}
	}
	expect("at first", 1, false)
	s.Count(t.Context(), f, 1)()
	expect("after a count", 1, true)
	expect("while the filter selects all", 100, true)
	put(t, s, "other", "x")
	expect("beside another subject", 1, true)
	expect("beside another subject", 100, false)
	s.Purge("", 0, 0)
	put(t, s, "s.1", "x")
	expect("after a purge", 1, true)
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
