package wal

import (
	"log/slog"
	"sync"
	"time"
)

// watchRole identifies whose file operation the watchdog times: that of the log's writer, the
// background sync goroutine, a trim or a file allocation. Each of these runs only one operation at
// a time.
type watchRole uint8

const (
	watchWrite watchRole = iota // the goroutine that is writing batches
	watchSync                   // the background sync goroutine
	watchTrim
	watchAlloc
	watchers
)

// watchdog reports writes and syncs that take too long. It uses the monotonic clock. Its timer runs
// only while a call is in progress.
type watchdog struct {
	after time.Duration // stall threshold; negative disables the watchdog
	log   *slog.Logger

	mu      sync.Mutex
	calls   [watchers]call
	timer   *time.Timer
	armed   bool
	longest time.Duration
	count   uint64
}

// call is a file operation that the watchdog times. It is in progress if start is set.
type call struct {
	op, file string
	start    time.Time
	stalled  bool // the stall has been reported
	depth    int  // nesting depth of begin calls
}

func (w *watchdog) init(after time.Duration, log *slog.Logger) {
	w.after, w.log = after, log
	w.timer = time.AfterFunc(time.Hour, w.check)
	w.timer.Stop()
}

func (w *watchdog) stop() { w.timer.Stop() }

// begin records the start of a file operation. Pass its result to watchdog.end when the operation
// returns.
func (w *watchdog) begin(who watchRole, op, file string) watchRole {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := &w.calls[who]
	c.depth++
	if c.depth > 1 {
		return who
	}
	c.op, c.file, c.start = op, file, time.Now()
	if !w.armed && w.after > 0 {
		w.armed = true
		w.timer.Reset(w.after)
	}
	return who
}

func (w *watchdog) end(who watchRole) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := &w.calls[who]
	c.depth--
	if c.depth > 0 {
		return
	}
	if c.stalled {
		took := time.Since(c.start)
		w.longest = max(w.longest, took)
		w.log.Info("the disk answers again", "call", c.op, "file", c.file, "took", took)
	}
	*c = call{}
}

// check logs each running file operation that has exceeded the stall threshold. It logs each
// operation only once.
func (w *watchdog) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	next := time.Duration(-1)
	for i := range w.calls {
		c := &w.calls[i]
		if c.start.IsZero() || c.stalled {
			continue
		}
		took := time.Since(c.start)
		if took >= w.after {
			c.stalled = true
			w.count++
			w.log.Warn("the disk does not answer: nothing is acknowledged until it does", "call", c.op, "file", c.file, "since", took)
			continue
		}
		if left := w.after - took; next < 0 || left < next {
			next = left
		}
	}
	w.armed = next >= 0
	if w.armed {
		w.timer.Reset(next)
	}
}

// stall returns the stall statistics.
func (w *watchdog) stall() Stall {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := Stall{Longest: w.longest, Count: w.count}
	for i := range w.calls {
		c := &w.calls[i]
		if took := time.Since(c.start); c.stalled && took > s.Current {
			s.Op, s.Current = c.op+" "+c.file, took
		}
	}
	s.Longest = max(s.Longest, s.Current)
	return s
}

// Stall counts writes and syncs that took longer than Options.StallAfter.
type Stall struct {
	Op      string        // the currently stalled call and its file; "" if none
	Current time.Duration // duration of the current stall; 0 if none
	Longest time.Duration // longest stall since Open, including the current one
	Count   uint64        // number of stalls since Open
}
