package window

import (
	"testing"
	"time"
)

// The first sample may have waited in a queue. The next one that has not corrects the round trip at once.
func TestFirstSampleHadAQueue(t *testing.T) {
	const ms = time.Millisecond
	began := time.Now()
	s := newSize(began)
	s.observe(began.Add(1000*ms), sample{sent: began, read: 850 * ms, flight: 4000})
	s.observe(began.Add(1500*ms), sample{sent: began.Add(1000 * ms), read: 1350 * ms, flight: 1000})
	if s.empty != 500*ms {
		t.Errorf("the round trip without a queue is %v", s.empty)
	}
}
