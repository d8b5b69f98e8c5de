package memtable

import "time"

// paceInterval is how long a checkpoint keeps taking the table's lock before it pauses, and also
// the length of that pause.
const paceInterval = time.Millisecond

// lockPacer makes a checkpoint pause regularly, so that the table's writer gets the lock. Merely
// releasing the lock between the checkpoint's batches is not enough: the writer may lock thousands
// of times to apply one record, and would wait for a whole batch each time.
type lockPacer struct {
	began  time.Time
	length time.Duration
}

// next is called before each batch of a checkpoint's work under the lock. It sleeps if the
// checkpoint has worked long enough since its last pause.
func (t *lockPacer) next() {
	switch {
	case t.began.IsZero():
		t.length = paceInterval
	case time.Since(t.began) < t.length:
		return
	default: // sleep, then allow work for as long as the sleep really took, so that the checkpoint runs half of the time
		paused := time.Now()
		time.Sleep(paceInterval)
		t.length = min(time.Since(paused), 4*paceInterval)
	}
	t.began = time.Now()
}
