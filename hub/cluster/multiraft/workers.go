package multiraft

import (
	"context"
	"sync"
	"sync/atomic"
)

// State machines may block on their disks, so there can be more worker goroutines than processors.
const (
	maxWorkers  = 64
	idleWorkers = 8
	// maxOverdue limits the extra workers that are started in place of workers that are stuck in a
	// hung state machine. A limit is needed because each stuck worker may block a thread.
	maxOverdue = 2048
)

// workers is the pool of goroutines that call the state machines. Groups take turns, and each group
// has at most one worker at a time.
type workers struct {
	mu            sync.Mutex
	wake          sync.Cond
	queue         []*Group
	running, idle int
	closed        bool
	// busy counts the workers that run a job. overdue counts those whose job began before the last
	// tick; new workers are started in their place.
	busy, overdue int
	ticks         uint64
}

func (w *workers) add(g *Group) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queue = append(w.queue, g)
	switch {
	case w.idle > 0:
		w.idle--
		w.wake.Signal()
	case w.running < w.limit():
		w.running++
		go w.run()
	}
}

func (w *workers) limit() int { return maxWorkers + min(w.overdue, maxOverdue) }

// tick starts new workers in place of those whose job has been running since before the last tick.
func (w *workers) tick() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ticks++
	w.overdue = w.busy
	for range min(len(w.queue), w.limit()-w.running) {
		w.running++
		go w.run()
	}
}

// turn is one job of a worker for one group.
type turn struct {
	group *Group
	began uint64 // the tick at which the job began
}

func (w *workers) run() {
	for t := w.next(turn{}, false); t.group != nil; {
		t = w.next(t, t.group.work())
	}
}

// next ends a worker's job (last), requeues its group if that has more work, and waits for the next
// job. It returns the zero value if the worker should exit.
func (w *workers) next(last turn, unfinished bool) turn {
	w.mu.Lock()
	defer w.mu.Unlock()
	if last.group != nil {
		w.busy--
		if last.began != w.ticks {
			w.overdue--
		}
	}
	if unfinished {
		w.queue = append(w.queue, last.group)
	}
	for len(w.queue) == 0 && !w.closed && w.idle < idleWorkers {
		w.idle++
		w.wake.Wait()
	}
	if len(w.queue) == 0 || w.running-w.idle > w.limit() {
		w.running--
		return turn{}
	}
	t := turn{w.queue[0], w.ticks}
	w.queue = drop(w.queue, 1)
	w.busy++
	return t
}

// close ends the idle workers. A call of Group.Read after close still gets a worker, which passes
// the error to the read's callback.
func (w *workers) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed, w.idle = true, 0
	w.wake.Broadcast()
}

// drop removes the first n items of a queue. A queue that runs empty keeps its array.
func drop[T any](queue []T, n int) []T {
	clear(queue[:n])
	if n == len(queue) {
		return queue[:0]
	}
	return queue[n:]
}

// groupSet is a set of groups that wait for some work to be done on them.
type groupSet struct {
	mu     sync.Mutex
	groups map[*Group]struct{}
	filled atomic.Bool
	added  chan struct{} // signals an addition; nil if no goroutine waits for the set
}

func (s *groupSet) add(g *Group) {
	s.mu.Lock()
	if s.groups == nil {
		s.groups = map[*Group]struct{}{}
	}
	s.groups[g] = struct{}{}
	s.filled.Store(true)
	s.mu.Unlock()
	select {
	case s.added <- struct{}{}:
	default:
	}
}

// take empties the set, and appends its groups to list.
func (s *groupSet) take(list []*Group) []*Group {
	if !s.filled.Load() {
		return list
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for g := range s.groups {
		list = append(list, g)
	}
	clear(s.groups)
	if len(list) > 64 {
		s.groups = nil // do not reuse the map, because a large map is slow to walk even when it is nearly empty
	}
	s.filled.Store(false)
	return list
}

// await waits for an addition. It reports false if ctx ends first.
func (s *groupSet) await(ctx context.Context) bool {
	select {
	case <-s.added:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

type semaphore chan struct{}

func (s semaphore) acquire(ctx context.Context) bool {
	select {
	case s <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s semaphore) release() { <-s }
