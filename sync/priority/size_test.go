package priority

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

// A proxy delivers the reports of a whole window at once, on a line of 50 kbit/s and 300 ms.
func TestBunchedReportsShrinkTheWindow(t *testing.T) {
	const perPiece, delay = 170 * time.Millisecond, 150 * time.Millisecond
	epoch := time.Unix(0, 0)
	s, now := newSize(epoch), epoch
	s.bytes = 6 * step
	for range 12 {
		sent, pieces := now, (s.bytes+step-1)/step
		now = now.Add(time.Duration(pieces)*perPiece + 2*delay)
		for i := 1; i <= pieces; i++ {
			s.observe(now, sample{sent: sent, read: sent.Sub(epoch) + delay + time.Duration(i)*perPiece, flight: i * step})
		}
	}
	if s.bytes > 4*step {
		t.Errorf("the window has %d bytes", s.bytes)
	}
}

func TestLongerBaseRestartsOnlyACollapsedWindow(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		before, after int
		fast          bool
	}{{6400, 3800, false}, {5000, minWindow, true}, {800_000, 700_000, false}, {800_000, 40_000, true}} {
		epoch := time.Unix(0, 0)
		s, later := newSize(epoch), epoch.Add(baseLifetime)
		s.bytes = c.before
		s.observe(epoch.Add(560*ms), sample{sent: epoch, read: 240 * ms, flight: step})
		s.bytes, s.misses = c.after, startMisses
		s.resetBase(later)
		s.observe(later.Add(780*ms), sample{sent: later, read: baseLifetime + 460*ms, flight: 2 * step})
		if fast := s.misses < startMisses; fast != c.fast {
			t.Errorf("from %d to %d bytes: fast growth is %v", c.before, c.after, fast)
		}
	}
}

// On a line of 50 kbit/s the fast growth builds a queue of 600 ms. Its last round removes that.
func TestFastGrowthEndsWithoutItsQueue(t *testing.T) {
	const perPiece, delay = 170 * time.Millisecond, 150 * time.Millisecond
	epoch := time.Unix(0, 0)
	s, now := newSize(epoch), epoch.Add(perPiece+2*delay)
	s.observe(now, sample{sent: epoch, read: perPiece + delay, flight: step})
	for range 100 {
		now = now.Add(perPiece)
		rtt := time.Duration(s.bytes) * perPiece / step
		if s.observe(now, sample{sent: now.Add(-rtt), read: now.Sub(epoch) - delay, flight: s.bytes}); s.misses == startMisses {
			break
		}
	}
	if s.misses != startMisses || s.bytes > 4*step {
		t.Errorf("after %d rounds with a queue, the window has %d bytes", s.misses, s.bytes)
	}
}

func TestDrainedQueueGetsHalfTheWindow(t *testing.T) {
	epoch := time.Unix(0, 0)
	s, later := newSize(epoch), epoch.Add(baseLifetime)
	s.bytes = 10 * step
	first := s.usable()
	s.resetBase(later)
	drained := s.usable()
	s.observe(later.Add(time.Second), sample{sent: later, read: baseLifetime, flight: step})
	if first != 10*step || drained != 5*step || s.usable() != 10*step {
		t.Errorf("%d bytes may leave at first, %d after the drain, and %d after its sample", first, drained, s.usable())
	}
}
