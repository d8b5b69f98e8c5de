package heap

import (
	"testing"
	"time"
)

func TestRoom(t *testing.T) {
	const ms, mib = time.Millisecond, 1 << 20
	r, now := room{most: 32 * mib}, time.Unix(1e9, 0)
	for i, step := range []struct {
		pause   time.Duration
		live    int64
		hurry   bool
		percent int
	}{
		{time.Minute, 2 * mib, false, 100}, // an idle program
		{100 * ms, 2 * mib, false, 100},
		{99 * ms, 2 * mib, true, 200},
		{10 * ms, 8 * mib, true, 200},
		{150 * ms, 4 * mib, false, 400},
		{10 * ms, 4 * mib, true, 800},
		{150 * ms, 16 * mib, true, 200}, // the room has its most
		{10 * ms, 500 * mib, true, 100}, // a large heap has more already
	} {
		now = now.Add(step.pause)
		if hurry := r.collected(now); hurry != step.hurry || r.percent(step.live) != step.percent {
			t.Errorf("collection %d: hurry is %v, and GOGC %d", i, hurry, r.percent(step.live))
		}
	}
}
