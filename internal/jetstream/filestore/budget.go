package filestore

import (
	"sync"
	"sync/atomic"
	"time"
)

// Budget counts the open files of streams, and blocks a goroutine that would open too many. Another
// goroutine, the evictor, closes files when [Budget.Wanted] signals.
//
// The count may exceed the limit by a margin, so that the evictor can close several files at a
// time. Beyond the margin, opening a file blocks.
type Budget struct {
	limit  func() int
	margin int
	wanted chan struct{}
	open   atomic.Int64
	opened atomic.Uint64

	mu      sync.Mutex
	done    <-chan struct{} // once this is closed, Reserve no longer blocks; nil until Enforce is called
	opening int             // the number of reservations for files being opened
	changed chan struct{}   // closed when the goroutines that wait in Reserve should check again; nil if none is waiting
	stuck   int             // the number of times that the evictor has found no file that it could close
	paused  bool            // no file may be opened for now; see Pause
}

// NewBudget returns a budget whose limit may change at any time.
func NewBudget(limit func() int, margin int) *Budget {
	return &Budget{limit: limit, margin: margin, wanted: make(chan struct{}, 1)}
}

// Enforce turns the limit on: from now until done is closed, Reserve blocks while too many files
// are open. A goroutine that closes files (the evictor) must be running.
func (b *Budget) Enforce(done <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.done = done
}

// Open returns the number of open files.
func (b *Budget) Open() int { return int(b.open.Load()) }

// Opened returns the total number of times that files have been opened.
func (b *Budget) Opened() uint64 { return b.opened.Load() }

// Excess returns the number of open files beyond the limit. urgent is set if that number has
// reached half of the allowed margin, or if a goroutine is waiting to open a file. The evictor must
// then close even recently used files.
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

// count adds n to the number of open files.
func (b *Budget) count(n int64) {
	open := b.open.Add(n)
	if n < 0 {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.notify()
		return
	}
	b.opened.Add(1)
	if _, urgent := b.Excess(); urgent || open == 1 { // also wake the evictor for the first open file, so that it starts its timer for idle files
		b.Wake()
	}
}

// Stuck lets the goroutines that wait in Reserve continue. The evictor calls it when it has found
// no file that it can close.
func (b *Budget) Stuck() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stuck++
	b.notify()
}

// Pause blocks all attempts to open a file until resume is called. The evictor uses it to keep the
// descriptors that it frees for its own checkpoints.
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

// full reports whether a goroutine has to wait before it opens a file. Files that are being opened
// count twice, because opening takes a second descriptor for a moment.
func (b *Budget) full() bool { return b.Open()+2*b.opening >= b.limit()+b.margin }

func (b *Budget) notify() {
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// reserveWait limits how long Reserve waits for the evictor, which a slow disk may stall. After
// that the caller tries to open its file anyway, because the system may still have a free
// descriptor.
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
