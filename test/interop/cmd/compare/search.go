package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync"
	"time"

	"petiole/test/interop/programs"
)

// shrinkTime is the time limit for shrinking the steps that show one difference to a minimal case.
const shrinkTime = 30 * time.Second

// search looks for differences by running the steps of many random seeds, on several pairs of
// servers in parallel.
type search struct {
	servers programs.Programs
	work    string // directory of the stores
	first   uint64
	count   int // number of seeds to try; 0: until the time limit
	limit   time.Duration
	steps   int
	workers int
	theme   string
	report  io.Writer

	alone    sync.RWMutex // held for writing while one pair of servers runs with all others paused
	mu       sync.Mutex
	begun    int
	done     int
	stepped  int
	unsteady int
	kinds    map[string]int // number of differences by kind
	passed   map[string]int // number of intended differences by name
}

// run performs the search, and returns how many kinds of unintended difference it found.
func (s *search) run(ctx context.Context) (int, error) {
	s.kinds, s.passed = map[string]int{}, map[string]int{}
	end := time.Now().Add(s.limit)
	errs := make([]error, s.workers)
	var wg sync.WaitGroup
	for w := range s.workers {
		wg.Go(func() { errs[w] = s.worker(ctx, w, end) })
	}
	wg.Wait()
	fmt.Fprintf(s.report, "%d seeds, %d steps; differences: %d, meant: %v, not repeated: %d\n", s.done, s.stepped, len(s.kinds), s.passed, s.unsteady)
	return len(s.kinds), errors.Join(errs...)
}

// next returns the seed to try next.
func (s *search) next(ctx context.Context, end time.Time) (uint64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil || s.count > 0 && s.begun == s.count || s.count == 0 && time.Now().After(end) {
		return 0, false
	}
	s.begun++
	return s.first + uint64(s.begun) - 1, true
}

func (s *search) worker(ctx context.Context, number int, end time.Time) error {
	var p *pair
	defer func() { p.close() }()
	for {
		seed, ok := s.next(ctx, end)
		if !ok {
			return nil
		}
		if p == nil {
			var err error
			dir := filepath.Join(s.work, fmt.Sprintf("%d-%d", number, seed))
			if p, err = newPair(s.servers, dir); err != nil {
				return err
			}
		}
		if err := s.try(p, seed); err != nil {
			// Retry the seed while nothing else runs. A server may have failed to start or answer
			// in time only because the machine was busy.
			p.close()
			if p, err = s.again(seed, err); err != nil {
				return fmt.Errorf("seed %d: %w", seed, err)
			}
		}
	}
}

// again retries a seed whose run failed. It starts new servers for that, while all other pairs are
// paused.
func (s *search) again(seed uint64, why error) (*pair, error) {
	s.alone.Lock()
	p, err := newPair(s.servers, filepath.Join(s.work, fmt.Sprint("again-", seed)))
	s.alone.Unlock()
	if err != nil {
		return nil, errors.Join(why, err)
	}
	if err := s.try(p, seed); err != nil {
		return p, errors.Join(why, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unsteady++
	fmt.Fprintf(s.report, "seed %d could not be run the first time: %v\n\n", seed, why)
	return p, nil
}

// try runs the steps of one random seed. A difference counts only if it recurs while nothing else
// runs. The first difference of each kind is shrunk to a minimal case and reported.
func (s *search) try(p *pair, seed uint64) error {
	theme, steps := draw(seed, s.theme, s.steps)
	clear(p.passed)
	s.alone.RLock()
	d, err := p.run(steps)
	s.alone.RUnlock()
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.done++
	for name, n := range p.passed {
		s.passed[name] += n
	}
	if d == nil {
		s.stepped += len(steps)
		s.mu.Unlock()
		return nil
	}
	s.stepped += d.step
	s.mu.Unlock()
	again, err := s.repeat(p, steps)
	if err != nil {
		return err
	}
	s.mu.Lock()
	if again == nil {
		defer s.mu.Unlock()
		s.unsteady++
		fmt.Fprintf(s.report, "seed %d (%s) differed, unconfirmed when repeated alone, after %s: %s\n\n", seed, theme, d.after, d)
		return nil
	}
	s.kinds[again.kind()]++
	known := s.kinds[again.kind()] > 1
	s.mu.Unlock()
	if known {
		return nil
	}
	steps, d, err = p.shrink(steps, again, shrinkTime)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	fmt.Fprintf(s.report, "# seed %d, %s\n%s# %s\n\n", seed, theme, printCase(steps), comment(d.String()))
	return nil
}

// repeat runs the steps again to confirm a difference, while all other pairs of servers are paused.
func (s *search) repeat(p *pair, steps []step) (*difference, error) {
	s.alone.Lock()
	defer s.alone.Unlock()
	return p.confirm(steps)
}
