package table

import "time"

// turnTime is how long a checkpoint competes for the table's lock, and then pauses.
const turnTime = time.Millisecond

// turn shares the lock with the writer. Releasing it between slices is not enough: one record
// takes it thousands of times, and would wait for a slice each time.
type turn struct {
	began  time.Time
	length time.Duration
}

// next precedes each slice.
func (t *turn) next() {
	switch {
	case t.began.IsZero():
		t.length = turnTime
	case time.Since(t.began) < t.length:
		return
	default: // timers are late, and the checkpoint still gets half of the time
		paused := time.Now()
		time.Sleep(turnTime)
		t.length = min(time.Since(paused), 4*turnTime)
	}
	t.began = time.Now()
}
