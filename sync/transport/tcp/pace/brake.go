package pace

import (
	"slices"
	"time"
)

const (
	// longQueue is the wait in the line's queue at which the brake slows a socket down.
	longQueue = 100 * time.Millisecond
	// A queue that outlasts brakeRounds round trips is another user's, or the path has become longer.
	brakeRounds = 8
)

// brake keeps the pace near the line's rate once a queue has formed. Without it, BBR's start fills the queue
// of a satellite line for many seconds, and loses up to a fifth of the bytes.
type brake struct {
	round  Sample // the beginning of this round trip
	rates  [4]int // of the latest ones. The highest counts, because a sender that waits for a repair leaves the line idle.
	queued int    // how many in a row have had a long queue
	limit  int    // bytes per second; 0: none
}

// observe returns the limit on the rate, or 0.
func (b *brake) observe(s *Sample) int {
	if b.round.At.IsZero() {
		b.round = *s
	}
	if s.At.Sub(b.round.At) < max(s.MinRTT, longQueue) {
		return b.limit
	}
	copy(b.rates[1:], b.rates[:])
	b.rates[0] = s.rateSince(&b.round)
	b.queued++
	if s.RTT <= s.MinRTT+longQueue {
		b.queued = 0
	}
	switch rate := slices.Max(b.rates[:]); {
	case b.queued > brakeRounds:
		b.limit = 0
	case b.queued > 0:
		b.limit = max(rate-rate/20, least)
	case b.limit > 0:
		b.limit = max(b.limit, rate+rate/8)
	}
	b.round = *s
	return b.limit
}
