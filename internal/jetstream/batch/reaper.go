package batch

import "time"

// reaper runs a timeout check periodically while batches exist. The lock of the batches guards it.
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
	if r.running = left > 0; r.running {
		time.AfterFunc(in, reap)
	}
}
