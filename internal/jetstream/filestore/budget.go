package filestore

import (
	"sync"
	"sync/atomic"
	"time"
)

// Budget counts the open files of streams, and blocks a goroutine that would open too many. Another
// goroutine, the evictor, closes files when [Budget.Wanted] signals.
//
// The count may exceed the limit by a margin, so that files close in batches. Beyond the margin,
// opening a file blocks.
type Budget struct {
	limit  func() int
	margin int
	wanted chan struct{}
	open   atomic.Int64
	opened atomic.Uint64

	mu      sync.Mutex
	done    <-chan struct{} // nil until an evictor runs
	opening int             // the number of reservations for files being opened
	changed chan struct{}   // closed when waiters should check again; nil if there are none
	stuck   int             // the number of times that the evictor could close nothing
	paused  bool            // see Pause
}

// NewBudget returns a budget whose limit may change at any time.
func NewBudget(limit func() int, margin int) *Budget {
	return &Budget{limit: limit, margin: margin, wanted: make(chan struct{}, 1)}
}

// Enforce makes Reserve block from now on, until done is closed. An evictor must be running.
func (b *Budget) Enforce(done <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.done = done
}

// Open returns the number of open files.
func (b *Budget) Open() int { return int(b.open.Load()) }

// Opened returns the total number of times that files have been opened.
func (b *Budget) Opened() uint64 { return b.opened.Load() }

// Excess returns the number of open files beyond the limit. urgent is set from half of the margin
// on, or while a goroutine waits: then recently used files have to close too.
func (b *Budget) Excess() (n int, urgent bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n = b.Open() - b.limit()
	return n, n > 0 && (2*n >= b.margin || b.changed != nil)
}

// Wanted signals that the evictor has work.
func (b *Budget) Wanted() <-chan struct{} { return b.wanted }

// Wake signals [Budget.Wanted]. It never blocks.
func (b *Budget) Wake() {
	select {
	case b.wanted <- struct{}{}:
	default:
	}
}

// count adds n to the open files.
func (b *Budget) count(n int64) {
	open := b.open.Add(n)
	if n < 0 {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.notify()
		return
	}
	b.opened.Add(1)
	if _, urgent := b.Excess(); urgent || open == 1 { // the first open file starts the evictor's timer
		b.Wake()
	}
}

// Stuck releases the waiters, because the evictor has found no file that it can close.
func (b *Budget) Stuck() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stuck++
	b.notify()
}

// Pause blocks all openers until resume is called. The evictor needs the descriptors that it frees
// for its own checkpoints.
func (b *Budget) Pause() (resume func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.paused = true
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.paused = false
		b.notify()
	}
}

// full reports whether an opener has to wait. Opening a file takes a second descriptor for a moment.
func (b *Budget) full() bool { return b.Open()+2*b.opening >= b.limit()+b.margin }

func (b *Budget) notify() {
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// reserveWait limits the wait for an evictor that is stalled by a slow disk. The system may still
// have a free descriptor.
const reserveWait = 5 * time.Second

// Reserve waits until one more file may be open. The caller opens it and then calls release.
func (b *Budget) Reserve() (release func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var late <-chan time.Time
	for stuck, waiting := b.stuck, b.done != nil; waiting && (b.paused || stuck == b.stuck && b.full()); {
		if late == nil {
			late = time.After(reserveWait)
		}
		if b.changed == nil {
			b.changed = make(chan struct{})
		}
		changed, done := b.changed, b.done
		b.mu.Unlock()
		b.Wake()
		select {
		case <-changed:
		case <-late:
			waiting = false
		case <-done:
			waiting = false
		}
		b.mu.Lock()
	}
	b.opening++
	return b.release
}

func (b *Budget) release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.opening--
	b.notify()
}
