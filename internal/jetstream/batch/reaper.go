package batch

import "time"

// reaper periodically runs the function that drops timed-out batches, as long as any batch is open.
// The mutex of the Atomic or Fast that owns the reaper guards it.
type reaper struct{ running bool }

// begin schedules reap after batchTimeout, unless a call is already scheduled.
func (r *reaper) begin(reap func()) {
	if !r.running {
		r.running = true
		time.AfterFunc(batchTimeout, reap)
	}
}

// again schedules the next call of reap if batches are left.
func (r *reaper) again(in time.Duration, left int, reap func()) {
	r.running = left > 0
	if r.running {
		time.AfterFunc(in, reap)
	}
}
