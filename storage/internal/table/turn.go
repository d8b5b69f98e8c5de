package table

import "time"

// turnTime is how long a checkpoint competes for the table's lock, and then pauses.
const turnTime = time.Millisecond

// turn shares the lock with the writer. Releasing it between slices is not enough: one record
// takes it thousands of times, and would wait for a slice each time.
type turn struct{ began time.Time }

// next precedes each slice.
func (t *turn) next() {
	switch {
	case t.began.IsZero():
	case time.Since(t.began) < turnTime:
		return
	default:
		time.Sleep(turnTime)
	}
	t.began = time.Now()
}
