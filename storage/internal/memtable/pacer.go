package memtable

import "time"

// paceInterval is how long a checkpoint competes for the table's lock, and how long it then pauses.
const paceInterval = time.Millisecond

// lockPacer makes a checkpoint share the table's lock with the writer. Releasing the lock between
// batches is not enough: applying one record may take it thousands of times, and would wait for a
// batch each time.
type lockPacer struct {
	began  time.Time
	length time.Duration
}

// next is called before each batch, and pauses when the checkpoint's time is up.
func (t *lockPacer) next() {
	switch {
	case t.began.IsZero():
		t.length = paceInterval
	case time.Since(t.began) < t.length:
		return
	default: // sleep, then work for as long as the sleep really took, to use half of the time
		paused := time.Now()
		time.Sleep(paceInterval)
		t.length = min(time.Since(paused), 4*paceInterval)
	}
	t.began = time.Now()
}
