package priority

import "time"

// Sizes, in bytes.
const (
	step        = 1000 // the smallest piece, and the number of new bytes that a reader reports
	maxPiece    = 32 * step
	minWindow   = 2 * step
	firstWindow = 4 * step
	maxWindow   = 4 << 20
)

const (
	// targetQueue is how long the window lets bytes wait in the network's queue.
	targetQueue = 100 * time.Millisecond
	// startMisses is the number of consecutive rounds with a queue that end the fast growth.
	startMisses = 3
	// A base delay that no sample has confirmed for baseLifetime is measured again. So is one that
	// has kept the window at its minimum for roundsAtMin rounds.
	baseLifetime = time.Minute
	roundsAtMin  = 5
	// shortestPeriod is the length of the periods in which size keeps the shortest round trip.
	shortestPeriod = 10 * time.Second
)

// sample measures the line with one byte that the peer has read.
type sample struct {
	sent   time.Time
	read   time.Duration // when the peer read the byte, by its own clock
	flight int           // the bytes that were under way up to and including this one
}

// size adapts the window to the line, so that the line is busy and its queue short. It does no I/O.
//
// By Little's law the line carries flight/rtt bytes per second. The window is that rate, multiplied
// by the round trip that this direction's queue would give if it were targetQueue long.
type size struct {
	bytes  int
	rtt    time.Duration // of the latest sample
	minRTT time.Duration // of all samples
	repair time.Duration // see [transport.Stats.Repair]

	arrived time.Time     // when the latest sample did
	read    time.Duration // its time at the peer

	empty       time.Duration    // the smoothed round trip without the wait in this direction's queue
	shortest    [2]time.Duration // its smallest samples in this period and the previous one
	periodBegan time.Time

	// base is the smallest one-way delay, which includes the offset between the two clocks. A longer
	// delay is time in a queue. Round trips cannot tell that: they include the peer's queue, so two
	// busy ends would each take the other's queue for the base, and outbid each other for ever.
	base      time.Duration
	epoch     time.Time // the origin of this end's clock
	confirmed time.Time // when a sample was last close to base; zero while base is unknown
	measured  time.Time // samples that were sent before this time are ignored

	confirmedBytes int // the window at the time confirmed

	misses int // consecutive rounds with a queue; the window grows fast until they reach startMisses
	atMin  int // consecutive rounds that have left the window at its minimum
	round  round
}

// round summarizes the samples of one round trip.
type round struct {
	began  time.Time
	queue  time.Duration // the shortest wait in the queue
	flight int           // the most bytes under way
	fit    int           // the largest window that a sample has suggested
	steady int           // the same without the fast growth

	samples int
	waited  time.Duration // the sum of their waits in the queue
	bunched bool          // two reports have arrived at once that were sent far apart
}

// standingQueue returns the wait that the window is to blame for. That is the shortest one, unless the
// reports come in bunches, as through a proxy with Nagle's algorithm. The window then leaves in bursts
// whose first piece finds the queue empty, and yet no round trip is short enough for it.
func (r *round) standingQueue() time.Duration {
	if mean := r.waited / time.Duration(r.samples); r.bunched && r.fit < r.flight && mean > 2*targetQueue {
		return mean
	}
	return r.queue
}

func newSize(now time.Time) size { return size{bytes: firstWindow, epoch: now} }

// target returns how long bytes may wait on their way: in the line's queue, or at the peer behind a lost packet.
func (s *size) target() time.Duration { return max(targetQueue, s.repair) }

// piece returns how many bytes a writer passes at a time.
func (s *size) piece() int { return min(max(s.bytes/4/step*step, step), maxPiece) }

// perSecond estimates the bytes that the line carries in a second.
func (s *size) perSecond() int {
	if s.rtt == 0 {
		return s.bytes
	}
	return int(min(float64(s.bytes)/s.rtt.Seconds(), maxWindow))
}

// baseExpired reports whether writers must let the queue drain, and then call resetBase.
func (s *size) baseExpired(now time.Time) bool {
	return !s.confirmed.IsZero() && (now.Sub(s.confirmed) > baseLifetime || s.atMin >= roundsAtMin)
}

// resetBase makes the next sample set the base delay.
func (s *size) resetBase(now time.Time) { s.confirmed, s.measured, s.atMin = time.Time{}, now, 0 }

// usable returns the bytes that may be under way. That is half the window until a drained queue has given
// its first sample: the whole window would reach the queue at once, and stand before any urgent message.
func (s *size) usable() int {
	if s.confirmed.IsZero() && !s.measured.IsZero() {
		return max(s.bytes/2, minWindow)
	}
	return s.bytes
}

// observe adapts the window to a sample.
func (s *size) observe(now time.Time, m sample) {
	if m.sent.Before(s.measured) {
		return
	}
	s.rtt = max(now.Sub(m.sent), time.Microsecond)
	if s.minRTT == 0 || s.rtt < s.minRTT {
		s.minRTT = s.rtt
	}
	queue := min(s.queueDelay(now, m.read-m.sent.Sub(s.epoch)), s.rtt)
	s.updateEmpty(now, s.rtt-queue)
	steady := s.fit(m.flight, s.target())
	fit := steady
	if s.misses < startMisses {
		fit = s.fit(m.flight, max(s.target(), s.empty)) // the window doubles with each round trip
	}
	s.bytes = max(s.bytes, fit)

	r := &s.round
	if r.flight == 0 {
		*r = round{began: now, queue: queue}
	}
	r.queue, r.flight = min(r.queue, queue), max(r.flight, m.flight)
	r.fit, r.steady = max(r.fit, fit), max(r.steady, steady)
	r.bunched = r.bunched || now.Sub(s.arrived) < reportEvery && m.read-s.read > targetQueue
	s.arrived, s.read = now, m.read
	r.samples++
	r.waited += queue
	if !m.sent.Before(r.began) {
		s.endRound()
	}
}

// fit returns the window that would give this queue at the rate of the latest sample, and at most twice its flight.
func (s *size) fit(flight int, queue time.Duration) int {
	return int(min(float64(flight)*min(float64(s.empty+queue)/float64(s.rtt), 2), maxWindow))
}

// updateEmpty adds a round trip from which this direction's queue has been subtracted. Of the peer's
// queue it counts at most targetQueue. A window that made up for more would flood this direction as
// soon as the peer has shortened its queue, and the two ends would swing.
func (s *size) updateEmpty(now time.Time, d time.Duration) {
	if s.empty == 0 {
		s.empty, s.shortest = d, [2]time.Duration{d, d}
	}
	if now.Sub(s.periodBegan) > shortestPeriod {
		s.shortest, s.periodBegan = [2]time.Duration{d, s.shortest[0]}, now
	}
	s.shortest[0] = min(s.shortest[0], d)
	s.empty += (min(d, min(s.shortest[0], s.shortest[1])+targetQueue) - s.empty) / 8
}

// queueDelay updates the base delay, and returns the part of a one-way delay that exceeds it.
func (s *size) queueDelay(now time.Time, delay time.Duration) time.Duration {
	if s.confirmed.IsZero() {
		if delay > s.base+targetQueue/2 { // the path seems to have become longer
			s.empty = 0
			if s.collapsed() {
				s.misses = 0
			}
		}
		s.base = delay
	}
	if delay < s.base-targetQueue/2 { // earlier samples have taken a queue for the path, or the path has become shorter
		s.empty = 0
	}
	s.base = min(s.base, delay)
	if delay-s.base < targetQueue/4 {
		s.confirmed, s.confirmedBytes = now, s.bytes
	}
	return delay - s.base
}

// collapsed reports whether the window has shrunk as it does when it takes a longer path for a queue. Only
// then may it grow fast again. The delay alone proves nothing: on a slow line, a sample that shares its
// packets with later bytes is late by more than targetQueue.
func (s *size) collapsed() bool { return s.bytes < max(minWindow+step, s.confirmedBytes/4) }

// endRound shrinks the window if the queue was too long for a whole round trip. A single late
// sample proves nothing, because a lost packet or a busy reader causes that too.
func (s *size) endRound() {
	r := s.round
	s.round = round{}
	if r.flight < s.bytes/2 { // the writers have not used the window, so the queue is not theirs
		return
	}
	queue := r.standingQueue()
	if s.misses < startMisses {
		s.misses++
		if queue < s.target()/2 {
			s.misses = 0
		}
	}
	if s.misses == startMisses { // the fast growth's queue must not last for another round
		r.fit = r.steady
	}
	if queue > s.target() {
		s.bytes = max(r.fit, s.bytes/2, minWindow)
	}
	s.atMin++
	if s.bytes > minWindow {
		s.atMin = 0
	}
}
